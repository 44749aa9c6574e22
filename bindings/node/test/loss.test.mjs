// A lock that is no longer held never looks held.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { getEventListeners } from 'node:events'
import { Lost } from 'leasehold'
import { isFree, redis, testOn, until } from './support.mjs'

const test = testOn('memory:')

testOn(redis)('a grant lost in a blocked event loop is not delivered', async (locks, script) => {
  const successor = script(`await locks.lock('job').acquire()`)
  const holder = await locks.lock('job').acquire()
  const waiter = locks.lock('job', { ttl: 500, renew: false }).acquire()
  await until(async () => (await locks.inspect('job')).waiting)
  const released = holder.release()
  // Queues behind the waiter, so it returns only after the waiter's grant has expired.
  execFileSync(process.execPath, ['-e', successor], { timeout: 60_000 })
  await Promise.all([released, assert.rejects(waiter, { name: 'Lost', reason: 'expired' })])
})

testOn(redis)('close() before the delivery of a grant is not a loss', async (locks, script) => {
  const blockUntil = (count) => {
    const poll = script(`while ((await locks.inspect('job')).holders.length !== ${count});`)
    execFileSync(process.execPath, ['-e', poll], { timeout: 60_000 })
  }
  const acquired = locks.lock('job').acquire()
  blockUntil(1)
  const closed = locks.close()
  blockUntil(0)
  await Promise.all([closed, assert.rejects(acquired, { code: 'closed' })])
})

test('every call on a lost guard reports the loss', async (locks) => {
  const guard = await locks.election('job').candidate('a').acquire()
  await locks.simulateLoss('job')
  assert.deepEqual([guard.held, guard.remaining, guard.signal.reason?.name], [false, 0, 'Lost'])
  assert.throws(() => guard.check(), Lost)
  assert.throws(() => guard.progress(), Lost)
  await assert.rejects(guard.extend('1h'), Lost)
  await assert.rejects(guard.proclaim('b'), Lost)
  await assert.rejects(guard[Symbol.asyncDispose](), Lost)
})

test('losing any name of a multi-lock aborts its signal', async (locks) => {
  const { signal } = await locks.lock(['a', 'b']).acquire()
  await locks.simulateLoss('b')
  await until(() => signal.reason?.lock === 'b')
})

/** Runs `last` after a loss that the event loop has not seen, and returns the work's signal. */
async function afterUnseenLoss(locks, options, last) {
  let seen
  const work = (guard, signal) => {
    seen = signal
    while (guard.held);
    return last(guard, signal)
  }
  const lock = locks.lock('job', { ttl: 500, renew: false })
  const lost = await lock.run(work, options).catch((error) => error)
  assert(lost instanceof Lost)
  assert.ifError(lost.cause)
  return seen
}

test("a loss that the release notices first aborts the work's signal", async (locks) => {
  const { signal } = new AbortController()
  for (const options of [{}, { signal }])
    assert.equal((await afterUnseenLoss(locks, options, () => {})).reason?.name, 'Lost')
  assert.deepEqual([signal.aborted, getEventListeners(signal, 'abort')], [false, []])
})

test("a failed check aborts the work's signal at once", async (locks) => {
  const { signal } = new AbortController()
  for (const [method, options] of Object.entries({ check: { signal }, progress: {} })) {
    await afterUnseenLoss(locks, options, (guard, seen) => {
      assert.throws(() => guard[method](), Lost)
      assert.equal(seen.reason?.name, 'Lost')
    })
  }
})

test('a job holds its lock until its work ends, and takes a signal', async (locks) => {
  const controller = new AbortController()
  const work = async (guard, signal) => {
    controller.abort()
    await locks.ping()
    return [signal.aborted, guard.held]
  }
  const options = { signal: controller.signal }
  assert.deepEqual(await locks.oncePer('job', '1h').run(work, options), [true, true])
  await assert.rejects(locks.oncePer('other', '1h').run(work, options), { name: 'AbortError' })
  assert(await isFree(locks, 'other'))
})

test('work does not start if its signal aborts just after the grant', async (locks) => {
  const controller = new AbortController()
  const { signal } = controller
  // `run` reads the option again once it has the lock.
  let reads = 0
  const options = {
    get signal() {
      if (reads++ > 1) controller.abort(new RangeError('enough'))
      return signal
    },
  }
  await assert.rejects(locks.lock('job').run(assert.fail, options), RangeError)
  assert(await isFree(locks))
})

test('a subclass of Lost from the work is passed on', async (locks) => {
  class Stale extends Lost {}
  const work = () => locks.simulateLoss('job').then(() => assert.fail(new Stale()))
  await assert.rejects(locks.lock('job').run(work), Stale)
})
