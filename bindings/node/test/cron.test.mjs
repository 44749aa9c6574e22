import assert from 'node:assert/strict'
import { exec, redis, testOn } from './support.mjs'

const test = testOn(redis)
const HOUR = 3_600_000

/** @param {number} minutes @returns {Date} */
const minutesAgo = (minutes) => new Date((Math.floor(Date.now() / 60_000) - minutes) * 60_000)

test('a cron call is blocked by an earlier run, skips it or waits for it', async (locks) => {
  const daily = (at, options) =>
    locks.cron('job', `${at.getUTCMinutes()} ${at.getUTCHours()} * * *`, {
      timezone: 'UTC',
      ...options,
    })
  const [at, occurrence] = [minutesAgo(0), (guard) => guard.occurrence]
  let waiting
  await daily(minutesAgo(30), { ttl: '1h' }).run(async () => {
    waiting = daily(at, { wait: '1h' }).run(occurrence)
    await assert.rejects(daily(at).run(occurrence), { name: 'Busy' })
    assert.equal(await daily(at, { skipIfBusy: true }).run(occurrence), null)
  })
  assert.deepEqual(await waiting, at)
})

test('a record reports missed occurrences', async (locks) => {
  const at = minutesAgo(0)
  const hourly = `${at.getUTCMinutes()} * * * *`
  const plan = `start=${at.getTime() - 3 * HOUR},elapsed=0,period=${HOUR},cron=${hourly} UTC`
  const oldRun = { shared: true, label: `job1,succeeded,token=1,${plan}` }
  await (await locks.lock('leasehold-job.job', oldRun).acquire()).intoLease()
  await locks.cron('job', hourly, { timezone: 'UTC', record: true }).run(() => {})
  const [{ missed, lastMiss, lastRun }] = await locks.jobs()
  assert.deepEqual([missed, lastMiss], [true, { count: 2, last: new Date(at.getTime() - HOUR) }])
  const plain = { unconfirmed: false, acknowledgedAt: null, acknowledgedBy: null }
  assert.deepEqual((await locks.jobHistory('job')).slice(0, 2), [
    { dueAt: at, run: lastRun, miss: null, ...plain },
    { dueAt: new Date(at.getTime() - 2 * HOUR), run: null, miss: lastMiss, ...plain },
  ])
  await locks.cron('other', hourly, { timezone: 'UTC', record: true }).run(() => {})
  const verdicts = (await locks.jobs()).map((it) => it.healthy)
  assert.deepEqual(verdicts, [false, true])
})

test('a run of unknown outcome is started, and no failure', async (locks) => {
  const label = 'job1,succeeded,token=1,start=0,elapsed=0,period=60000,detached'
  await (await locks.lock('leasehold-job.job', { shared: true, label }).acquire()).intoLease()
  const [{ lastRun, failed }] = await locks.jobs()
  assert.deepEqual([lastRun.outcome, lastRun.duration, failed], ['started', null, false])
})

test('only a verbose logger learns why a call was skipped', async (_, script) => {
  for (const verbose of [false, true]) {
    // The warning about the last job's TTL comes after any record of the skip.
    const code = script(`
      setInterval(() => {}, 1000)
      setLogger(({ level, message }) => {
        console.log(level, message)
        if (message.includes('a TTL of')) process.exit()
      }${verbose ? ', { verbose: true }' : ''})
      for (const _ of [1, 2]) await locks.oncePer('job', '1d').run(() => {})
      await locks.oncePer('short', '10m').run(() => {})`)
    const { stdout } = await exec(process.execPath, ['-e', code])
    assert.equal(stdout.includes('debug lock "job": the job already started'), verbose, stdout)
  }
})

test('a script that exits after a skipped call has logged the reason', async (_, script) => {
  const code = script(`
    setLogger(async ({ message }) => {
      await new Promise((resolve) => setTimeout(resolve, 20))
      console.log(message)
    }, { verbose: true })
    for (const _ of [1, 2]) await locks.oncePer('job', '1d').run(() => {})
    process.exit()`)
  const { stdout } = await exec(process.execPath, ['-e', code])
  assert.match(stdout, /the job already started/)
})

test('a blocked worker does not delay a skipped call', async (_, script) => {
  const worker = script(`
    await locks.oncePer('job', '1d').run(() => {})
    require('node:worker_threads').parentPort.postMessage('ready')
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)`)
  const code = script(`
    const { Worker } = require('node:worker_threads')
    const worker = new Worker(${JSON.stringify(worker)}, { eval: true })
    await require('node:events').once(worker, 'message')
    let fastest = Infinity
    for (const _ of [1, 2, 3]) {
      const began = performance.now()
      await locks.oncePer('job', '1d').run(() => {})
      fastest = Math.min(fastest, performance.now() - began)
    }
    console.log(String(fastest))
    process.exit()`)
  const { stdout } = await exec(process.execPath, ['-e', code])
  assert.ok(Number(stdout) < 450, stdout)
})

test('a skipped call does not wait for the records of later calls', async (_, script) => {
  const code = script(`
    const job = locks.oncePer('job', '1d')
    await job.run(() => {})
    let records = 0
    let logged = 0
    setLogger(async () => {
      if (++records > 1) await new Promise(() => {})
      void job.run(() => {})
      await new Promise((resolve) => setTimeout(resolve, 100))
      logged = Date.now()
    }, { verbose: true })
    await job.run(() => {})
    console.log(String(logged && Date.now() - logged))
    process.exit()`)
  const { stdout } = await exec(process.execPath, ['-e', code])
  assert.ok(Number(stdout) < 300, stdout)
})
