// `leasehold/testing`, and what the usual mistakes are told.

import assert from 'node:assert/strict'
import { setImmediate as tick } from 'node:timers/promises'
import { Busy, connect } from 'leasehold'
import { memoryStore } from 'leasehold/testing'
import { isFree, logs, redis, testOn } from './support.mjs'

const test = testOn(redis)

test('memoryStore redirects every client until it is closed', async (locks) => {
  const other = connect(redis, { wait: 0 })
  const [lock, job] = [locks.lock('job'), other.oncePer('redirected', '1h')]
  for (let round = 0; round < 2; round++) {
    const store = memoryStore()
    assert.deepEqual([await job.run(() => 1), await job.run(() => 1)], [1, null])
    const guard = await lock.acquire()
    await locks.close()
    assert.deepEqual([guard.ttl, await isFree(store)], [600_000, false])
    await assert.rejects(other.lock('job').acquire(), Busy)
    await store.close()
  }
  assert(await isFree(other, 'redirected'))
  await lock.run(() =>
    assert.rejects(locks.simulateLoss('job'), { message: /redis store/, hint: /memory:/ }),
  )
})

test('awaiting a lock or a job warns once, unless it is then used', async (locks) => {
  await (await locks.lock('used')).run(Date)
  await locks.lock('bare')
  await locks.lock('again')
  await connect('memory:').oncePer('job', '1h')
  await tick()
  const warned = logs.flatMap((it) => it.message.match(/\w+(?=": awaiting)/) ?? [])
  assert.deepEqual(warned, ['bare', 'job'])
})

test('a nested acquire is told that locks are not reentrant', (locks) =>
  locks
    .lock('job')
    .run(() =>
      assert.rejects(locks.lock('job', { wait: 50 }).acquire(), { hint: /not reentrant/ }),
    ))
