import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from 'leasehold'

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
