// `leasehold/testing`, and what the usual mistakes are told.

import assert from 'node:assert/strict'
import { Busy, connect } from 'leasehold'
import { memoryStore } from 'leasehold/testing'
import { isFree, redis, testOn, until } from './support.mjs'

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

test("a client's infinite wait applies, also under memoryStore", async () => {
  const patient = connect(redis, { wait: Infinity })
  const store = memoryStore()
  const lock = patient.lock('job')
  const guard = await lock.acquire()
  const waiter = lock.run(() => 1)
  await until(async () => (await store.inspect('job')).waiting)
  await guard.release()
  assert.equal(await waiter, 1)
  await store.close()
  await patient.close()
})

test('awaiting a lock or a job throws', async (locks) => {
  await assert.rejects(async () => await locks.lock('a'), /TypeError.*acquire\(\)/)
  await assert.rejects(async () => await locks.oncePer('a', '1h'), /TypeError.*run\(work\)/)
  const { lock } = await Promise.resolve({ lock: locks.lock('a') })
  await lock.run(Date)
})

test("a standby ignores its client's wait, also in a test's store", async () => {
  const locks = connect('memory:', { wait: 0 })
  const takeOver = async () => {
    const candidate = locks.election('job').candidate('me')
    const leader = await candidate.acquire()
    const standby = candidate.run(Date)
    await Promise.race([standby, until(async () => (await locks.inspect('job')).waiting)])
    await Promise.all([leader.release(), standby])
  }
  await takeOver()
  const store = memoryStore()
  await takeOver().finally(() => store.close())
})

test('a nested acquire is told that locks are not reentrant', (locks) =>
  locks
    .lock('job')
    .run(() =>
      assert.rejects(locks.lock('job', { wait: 50 }).acquire(), { hint: /not reentrant/ }),
    ))
