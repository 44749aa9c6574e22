import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from 'leasehold'
import { memoryStore } from 'leasehold/testing'

const locks = connect('memory:')

test('inherited options and getters are read', () => {
  class Options {
    get ttl() {
      return -1
    }
  }
  for (const options of [new Options(), Object.create({ ttl: -1 })]) {
    assert.throws(() => locks.lock('job', options), /ttl/)
  }
})

test('queries take a signal', async () => {
  const options = { signal: AbortSignal.abort(new Error('stop')) }
  await assert.rejects(locks.ping(options), /stop/)
  await assert.rejects(locks.inspect('job', options), /stop/)
  await assert.rejects(locks.election('job').leader(options), /stop/)
})

test('a Temporal.Duration is a duration, unless its length varies', async () => {
  const span = (text) => Temporal.Duration.from(text)
  const ttl = (lock) => lock.run((guard) => guard.ttl)
  assert.equal(await ttl(locks.lock('job', { ttl: span('PT1M1.5S') })), 61_500)
  assert.equal(await ttl(locks.lock('job', { atMost: span('P1W1D'), ttl: span('PT1H') })), 3600_000)
  assert.equal(await locks.oncePer('report', span('P1D')).run(() => 'sent'), 'sent')
  await locks.lock('job').run(async (guard) => {
    await guard.extend(span('PT1H'))
    assert(guard.remaining > 3000_000)
  })
  for (const text of ['P1M', 'P1Y', '-PT1S'])
    assert.throws(() => locks.lock('job', { wait: span(text) }), /Invalid: wait (has|must)/)

  const redirected = connect('memory:', { ttl: span('PT7S') })
  await using _store = memoryStore()
  assert.equal(await ttl(redirected.lock('job')), 7000)
})
