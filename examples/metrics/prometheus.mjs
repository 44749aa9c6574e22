import { connect } from 'leasehold'
import { Histogram } from 'prom-client'

const labelNames = ['kind', 'group', 'reason']
const seconds = new Histogram({ name: 'lock_seconds', help: 'Lock waits and holds', labelNames })
const locks = connect('redis://127.0.0.1:6379', {
  wait: '5s',
  onEvent: ({ kind, lock, reason, duration }) => seconds.labels(kind, lock.split('/')[0], reason ?? '').observe(duration / 1000),
})
