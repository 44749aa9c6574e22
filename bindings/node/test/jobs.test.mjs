import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import Redis from 'ioredis'
import { cli, exec, redis, testOn, unixOnly, until } from './support.mjs'

const test = testOn(redis)

test('a failure and its retry are recorded only on request', async (locks) => {
  await locks.oncePer('unrecorded', '1h').run(() => {})
  const job = locks.oncePer('job', '1h', { record: true, retryFailed: true })
  await assert.rejects(job.run(() => Promise.reject(new Error('disk full'))))
  const [first, ...others] = await locks.jobs()
  assert.deepEqual([first.name, first.period, first.failed, others], ['job', 3_600_000, true, []])
  assert.deepEqual([first.lastRun.outcome, first.lastSuccess], ['failed', null])
  assert.equal(await locks.isJobHealthy('job'), false)
  await job.run(() => until(async () => (await locks.jobs())[0].lastRun.outcome === 'running'))
  const [second] = await locks.jobs('j')
  assert.deepEqual([second.failed, second.lastSuccess], [false, second.lastRun])
  assert.deepEqual(second.lastFailure, first.lastRun)
  assert.equal(second.dueAt.getTime() - second.lastRun.startedAt.getTime(), 3_600_000)
  assert.deepEqual(await locks.jobs('other'), [])
  const plain = { dueAt: null, miss: null, unconfirmed: false }
  const open = { acknowledgedBy: null, acknowledgedAt: null }
  const history = [second.lastRun, first.lastRun].map((run) => ({ ...plain, ...open, run }))
  assert.deepEqual(await locks.jobHistory('job'), history)
  assert.deepEqual(await locks.jobHistory('unrecorded'), [])
})

test('a record has its verdicts and the allowance for a late run', unixOnly, async (locks) => {
  await locks.oncePer('job', '1h', { record: true, overdueAfter: '2h' }).run(() => {})
  const [{ healthy, overdue, missed, unconfirmed, lastMiss, lastRun }] = await locks.jobs()
  assert.deepEqual(
    [healthy, overdue, missed, unconfirmed, lastMiss],
    [true, false, false, false, null],
  )
  assert.deepEqual([await locks.isJobHealthy('job'), await locks.isJobHealthy('jo')], [true, false])
  assert.equal(lastRun.outcome, 'succeeded')
  const store = [
    '--url',
    redis,
    '--prefix',
    'a record has its verdicts and the allowance for a late run',
  ]
  assert.match((await cli(...store, 'jobs', '--json')).stdout, /"overdue_after_ms": ?7200000/)
})

test('the check of one job does not scan the store', async (locks) => {
  const scans = async () => {
    const server = new Redis(redis)
    const calls = await server.info('commandstats').finally(() => server.disconnect())
    return calls.match(/^cmdstat_scan:.*/m)?.[0]
  }
  await locks.oncePer('job', '1h', { record: true }).run(() => {})
  const before = await scans()
  assert.equal(await locks.isJobHealthy('job'), true)
  assert.equal(await scans(), before)
})

test('an occurrence runs once within its deadline, and again by hand', async (locks) => {
  const at = new Date((Math.floor(Date.now() / 60_000) - 90) * 60_000)
  const daily = `${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
  const occurrence = (guard) => guard.occurrence
  assert.equal(await locks.cron('job', daily, { timezone: 'UTC' }).run(occurrence), null)
  const job = locks.cron('job', daily, { timezone: 'UTC', deadline: '2h', record: true })
  assert.deepEqual([await job.run(occurrence), await job.run(occurrence)], [at, null])
  await assert.rejects(
    job.runNow(() => job.run(occurrence)),
    { name: 'Busy' },
  )
  assert.deepEqual(await job.runNow(occurrence), at)
  const [{ dueAt, failed, lastRun }] = await locks.jobs()
  assert.deepEqual([dueAt - at, failed, lastRun.manual], [86_400_000, false, true])
  assert.equal(await locks.oncePer('other', '1h').runNow(occurrence), null)
  assert.throws(() => locks.cron('job', daily), /timezone is required/)
  assert.throws(() => locks.cron('job', `0 ${daily}`, { timezone: 'UTC' }), { name: 'Invalid' })
})

test('a job fails inside its own leasehold run', unixOnly, async (locks, script) => {
  const store = ['--url', redis, '--prefix', 'a job fails inside its own leasehold run']
  const job = script(`await locks.oncePer('job', '1h').run(() => {})`)
  const run = ['run', 'job', '--once-per', '1h', '--now', '--', process.execPath, '-e', job]
  await assert.rejects(cli(...store, ...run), { stderr: /runNow/ })
  assert.equal((await locks.jobs())[0].failed, true)
})

test('Ctrl-C terminates a run, unless the program handles it', unixOnly, async (locks, script) => {
  const interrupted = async (name, wait) => {
    const job = `locks.oncePer('${name}', '1h', { record: true })`
    const code = script(
      `await ${job}.run(() => { const end = ${wait}; console.log(); return end })`,
    )
    const done = exec(process.execPath, ['-e', code])
    await once(done.child.stdout, 'data')
    done.child.kill('SIGINT')
    const { signal } = await done.catch((error) => error)
    return [signal, (await locks.jobs(name))[0].lastRun.outcome]
  }
  assert.deepEqual(await interrupted('a', 'new Promise(() => {})'), ['SIGINT', 'terminated'])
  const handled = `events.once(process, 'SIGINT')`
  assert.deepEqual(await interrupted('b', handled), [undefined, 'succeeded'])
})

const user = process.getuid?.() === 0 ? [] : ['--user', '--map-root-user']
const unshare = [...user, '--pid', '--fork', '--kill-child']
const namespaces = {
  skip: spawnSync('unshare', [...unshare, 'true']).status !== 0 && 'it needs a PID namespace',
}

test('process 1 survives Ctrl-C, so its run keeps the lock', namespaces, async (locks, script) => {
  const code = script(`await locks.oncePer('job', '1h', { record: true }).run(async (guard) => {
    // Signals are handled in their order.
    const handled = events.once(process, 'SIGUSR2')
    process.kill(process.pid, 'SIGINT')
    process.kill(process.pid, 'SIGUSR2')
    await handled
    console.log(process.pid, guard.held)
  })`)
  const init = [...unshare, process.execPath, '-e', code]
  assert.match((await exec('unshare', init)).stdout, /^1 true/)
  assert.equal((await locks.jobs())[0].lastRun.outcome, 'succeeded')
})
