// OpenTelemetry's default buckets would not tell durations under 5 seconds apart.
import { connect } from 'leasehold'
import { metrics } from '@opentelemetry/api'

const advice = { explicitBucketBoundaries: [0.001, 0.01, 0.1, 1, 10, 100] }
const seconds = metrics.getMeter('leasehold').createHistogram('lock.duration', { unit: 's', advice })
const locks = connect('redis://127.0.0.1:6379', {
  wait: '5s',
  onEvent: ({ kind, reason, duration }) => seconds.record(duration / 1000, { kind, reason: reason ?? '' }),
})
