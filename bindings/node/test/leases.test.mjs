// Locks that change hands, and what an operator does to them.

import assert from 'node:assert/strict'
import { Invalid, Lost } from 'leasehold'
import { cli, exec, isFree, redis, testOn, unixOnly, until } from './support.mjs'

const test = testOn(redis)

test('a lease outlives its run and its process', async (locks, script) => {
  const code = `await locks.lock('job').run(async (guard, signal) =>
    console.log(await guard.intoLease(), guard.fencingToken, guard.held, signal.aborted))`
  const { stdout } = await exec(process.execPath, ['-e', script(code)])
  const [lease, token, ...state] = stdout.trim().split(' ')
  assert.deepEqual(state, ['false', 'false'])
  assert.equal(await locks.lock('job').tryAcquire(), null)
  const guard = await locks.adopt(lease)
  const again = script(`await locks.adopt('${lease}').catch((it) => console.log(it.name))`)
  assert.equal((await exec(process.execPath, ['-e', again])).stdout.trim(), 'Busy')
  assert.equal(await guard.run((it) => it.fencingToken), Number(token))
  assert(await isFree(locks))
  await assert.rejects(guard.run(assert.fail), Lost)
  for (const call of ['adopt', 'renew', 'release']) await assert.rejects(locks[call](lease), Lost)
})

test('leases pass to and from the CLI', unixOnly, async (locks) => {
  const store = ['--url', redis, '--prefix', 'leases pass to and from the CLI']
  const guard = await locks.adopt((await cli(...store, 'acquire', 'job', '--ttl', '10m')).stdout)
  await cli(...store, 'release', await guard.intoLease())
  assert(await isFree(locks))
})

test('a lease is renewed and released without a guard, or adopted with a limit', async (locks) => {
  const lease = await locks.renew(await (await locks.lock('job').acquire()).intoLease(), '1h')
  assert((await locks.inspect('job')).holders[0].remaining > 3_000_000)
  const guard = await locks.adopt(lease, { atMost: '1m' })
  assert(guard.remaining <= 60_000)
  await locks.release(await guard.intoLease())
  assert.deepEqual(await locks.list(), [])
})

test('misuse of leases names the remedy, and keeps the lock', async (locks) => {
  await locks.lock(['a', 'b']).run(async (guard) => {
    await assert.rejects(guard.intoLease(), Invalid)
    await assert.rejects(locks.adopt(guard), /TypeError.*intoLease/)
    await assert.rejects(locks.adopt('a'), Invalid)
    await assert.rejects(locks.forceRelease('a'), /TypeError.*inspect/)
    await assert.rejects(locks.list({}), TypeError)
    assert(guard.held)
  })
})

test('list and forceRelease', async (locks) => {
  const { signal } = await locks.lock(['a/1', 'b']).acquire()
  const [{ name, holders }, ...others] = await locks.list('a/')
  assert.deepEqual([name, others], ['a/1', []])
  assert.equal(await locks.forceRelease('b', holders[0].owner), false)
  assert.equal(await locks.forceRelease(name, holders[0].owner), true)
  await until(() => signal.reason?.reason === 'revoked')
})

testOn('memory:')('an unaligned job keeps its name for a full period', async (locks) => {
  for (const unaligned of [false, true]) {
    const job = locks.oncePer('job', '1h', { unaligned })
    assert.deepEqual([await job.run(() => 7), await job.run(() => 7)], [7, null])
    assert.equal((await locks.inspect('job')).holders[0].remaining > 3_000_000, unaligned)
    await locks.simulateLoss('job') // starts the next period
  }
})

test('a lease that is not taken before the exit is released', async (locks, script) => {
  // The race is only for a store that replies before intoLease() has returned.
  const code = `const lease = (await locks.lock('job').acquire()).intoLease()
    for (let step = 0; step < 10; step++) await null
    const taken = await Promise.race([lease, null])
    if (taken) await locks.release(taken)
    process.exit()`
  await exec(process.execPath, ['-e', script(code)])
  assert(await isFree(locks))
})
