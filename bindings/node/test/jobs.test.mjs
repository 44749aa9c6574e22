import assert from 'node:assert/strict'
import { redis, testOn, until } from './support.mjs'

const test = testOn(redis)

test('a failure and its retry are recorded only on request', async (locks) => {
  await locks.oncePer('unrecorded', '1h').run(() => {})
  const job = locks.oncePer('job', '1h', { record: true, retryFailed: true })
  await assert.rejects(job.run(() => Promise.reject(new Error('disk full'))))
  const [first, ...others] = await locks.jobs()
  assert.deepEqual([first.name, first.period, first.failed, others], ['job', 3_600_000, true, []])
  assert.deepEqual([first.lastRun.outcome, first.lastSuccess], ['failed', null])
  await job.run(() => until(async () => (await locks.jobs())[0].lastRun.outcome === 'running'))
  const [second] = await locks.jobs('j')
  assert.deepEqual([second.failed, second.lastSuccess], [false, second.lastRun])
  assert.equal(second.dueAt.getTime() - second.lastRun.startedAt.getTime(), 3_600_000)
  assert.deepEqual(await locks.jobs('other'), [])
})
