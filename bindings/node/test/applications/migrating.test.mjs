// Follows docs/migrating.md with worker processes that run its samples.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import Redis from 'ioredis'
import { connect, Invalid, Lost } from 'leasehold'
import { cli, exec, until, redis as url } from '../support.mjs'

const page = readFileSync('../../docs/migrating.md', 'utf8')
const server = new Redis(url)
after(() => server.disconnect())

/** The row of a table that begins with `start`. */
const row = (start, text = page) => text.split('\n').find((line) => line.startsWith(`| ${start}`))

/** Runs `code` after the sample of a `stage`, with `data` as a client without a prefix. */
function start(t, stage, code) {
  const sample = page.split(`\`\`\`js ${stage}\n`)[1].split('```')[0]
  const source = `${sample.replaceAll('redis://127.0.0.1:6379', url)}
    import Data from 'ioredis'
    const data = new Data('${url}')
    ${code}
    process.exit()`
  const stdio = ['pipe', 'ignore', 'inherit']
  const child = spawn(process.execPath, ['--input-type=module', '-e', source], { stdio })
  t.after(() => child.kill('SIGKILL'))
  return Object.assign(child, { exited: once(child, 'exit') })
}

test('each row of the table locks the old key, and status shows its holder', async () => {
  const rows = [...page.matchAll(/^\| `.*\| `(.*report.*)` \| (.*) \| `(.*)` \|$/gm)]
  assert.equal(rows.length, 6)
  for (const [, key, cell, name] of rows) {
    const prefix = { 'the default': 'lock:', empty: '' }[cell] ?? cell.slice(1, -1)
    const lock = connect(url, { prefix }).lock(name)
    await lock.run(async () => assert.equal(await server.set(key, 'old', 'NX'), null))
    await server.set(key, 'old', 'EX', 600)
    assert.equal(await lock.tryAcquire(), null)
    const status = await cli('--url', url, '--prefix', prefix, 'status', name).catch((it) => it)
    assert.match(status.stdout, /another program/)
    await server.del(key)
  }
})

test('the check of the prefix sees a key that was set by hand, beside a busy worker', async (t) => {
  await server.set('app:lock:report', 'old')
  t.after(() => server.del('app:lock:report'))
  const [, set, status] = page.match(/\$ redis-cli SET (.*)\n\$ leasehold --url \S+ (.*)/)
  const [key, ...rest] = set.split(' ')
  assert.equal(await server.set(key, ...rest), 'OK')
  const { stdout } = await cli('--url', url, ...status.split(' ')).catch((it) => it)
  assert.match(stdout, /another program/)
  await server.del(key)
})

test('code that never released keeps its expiry, and its next caller skips', async () => {
  const [, option] = row('The code never releases').match(/without waiting, set `(\w+)`/)
  const attempt = (locks) => locks.lock('cooldown', { [option]: '10m' }).tryAcquire()
  const locks = connect(url)
  await (await attempt(locks)).release()
  await locks.close()
  const remaining = await server.ttl('lock:cooldown')
  assert(remaining > 500 && remaining <= 601, `${remaining} s`)
  assert.equal(await attempt(connect(url)), null)
})

test('work that hangs keeps its lock for the old expiry, and then loses it', async () => {
  const [, option] = row('The work hangs').match(/Set `(\w+)`/)
  const begun = performance.now()
  const guard = await connect(url, { ttl: '6s' })
    .lock('hung', { [option]: '8s' })
    .acquire()
  await until(async () => !(await server.exists('lock:hung')))
  assert(performance.now() - begun > 7500)
  assert.throws(() => guard.check(), Lost)
})

test('the names and TTLs that the page calls invalid are refused', async () => {
  const locks = connect(url)
  const attempt = async (name, ttl) => locks.lock(name, { ttl }).tryAcquire()
  const limits = readFileSync('../../docs/limits.md', 'utf8')
  const longest = Number(row("A lock's name", limits).match(/to (\d+) bytes/)[1])
  const [, ms, hours] = row('A TTL', limits).match(/(\d+) ms to (\d+) hours/)
  await (await attempt('n'.repeat(longest), `${hours}h`)).release()
  locks.lock('brief', { ttl: Number(ms) })
  await assert.rejects(attempt('n'.repeat(longest + 1)), Invalid)
  await assert.rejects(attempt('a\tb'), Invalid)
  await assert.rejects(attempt('brief', ms - 1), Invalid)
  await assert.rejects(attempt('long', `${hours}h1s`), Invalid)
})

test('without a replica, requiring one fails and preferring one locks', async () => {
  const [strict, lenient] = ['?replicas=require:1', '?replicas=prefer:1'].map((option) =>
    connect(url + option).lock(`replicas${option}`),
  )
  await assert.rejects(strict.tryAcquire(), /replica/)
  await (await lenient.tryAcquire()).release()
})

test('after the first start on the page, a worker on Redlock gets its lock at once', async () => {
  const nodes = url.replace('redis:', 'redlock:')
  const [, command] = page.match(/`leasehold (.*first-start)`/)
  await cli('--url', nodes, ...command.split(' '))
  const guard = await connect(nodes, { prefix: 'app:lock:' }).lock('quorum').tryAcquire()
  assert.equal(await server.set('app:lock:quorum', 'old', 'NX'), null)
  await guard.release()
})

test('a worker that skips does so while an old one has the lock', async (t) => {
  await server.set('app:lock:daily', 'old')
  const code = `await withLock('daily', () => data.incr('runs'))
    await data.incr('calls')`
  const skipping = start(t, 'skipping', code)
  await until(() => server.get('calls'))
  assert.deepEqual(await skipping.exited, [0, null])
  assert.equal(await server.get('runs'), null)
  await server.del('app:lock:daily')
  assert.deepEqual(await start(t, 'skipping', code).exited, [0, null])
  assert.equal(await server.get('runs'), '1')
})

test('three busy workers migrate and roll back, and none overlaps or starves', async (t) => {
  const work = (id) => `
    import { setTimeout as pause } from 'node:timers/promises'
    process.stdin.resume()
    while (!process.stdin.readableEnded) {
      await withLock('report', async () => {
        if ((await data.incr('holders')) > 1) await data.incr('overlaps')
        await data.sadd('served', ${id})
        await pause(150)
        await data.decr('holders')
      })
      await pause(40)
    }`
  const workers = [0, 1, 2].map((id) => start(t, 'before', work(id)))
  const allAreServed = async () => {
    // The first round may only show turns from before the newest worker had started.
    for (let round = 0; round < 2; round++) {
      await server.del('served')
      await until(async () => (await server.scard('served')) === 3, 60_000)
    }
  }
  const deploy = async (stage) => {
    for (const [id, worker] of workers.entries()) {
      worker.stdin.end()
      assert.deepEqual(await worker.exited, [0, null])
      workers[id] = start(t, stage, work(id))
      await allAreServed()
    }
  }
  const stages = { old: 'before', polling: 'during', final: 'after' }
  const steps = [...page.matchAll(/[Dd]eploy the (\w+) version|`redis-cli (.*?)`/g)]
  assert.equal(steps.length, 8)
  for (const [, version, command] of steps) {
    if (version) await deploy(stages[version])
    else await server.call(...command.split(' '))
  }
  assert.equal(await server.get('overlaps'), null)
})

test("a paused holder's write is rejected after its successor in Python has claimed", async (t) => {
  const holder = start(
    t,
    'after',
    `import { rejects } from 'node:assert'
    import { claimRedis, Stale } from 'leasehold/fence'
    const guard = await locks.lock('stock', { ttl: '2s' }).acquire()
    const claim = await claimRedis(data, { 'app:stock': guard.fencingToken })
    await claim.run(['SET', 'app:stock', 'first'])
    process.kill(process.pid, 'SIGSTOP')
    await rejects(claim.run(['SET', 'app:stock', 'late']), Stale)`,
  )
  await until(() => server.get('app:stock'))
  const successor = `
import leasehold, leasehold.fence, redis
with leasehold.connect("${url}", prefix="app:lock:").lock("stock") as guard:
    claim = leasehold.fence.claim_redis(redis.from_url("${url}"), {"app:stock": guard.fencing_token})
    claim.run(["APPEND", "app:stock", " second"])`
  await exec(process.env.LEASEHOLD_TEST_PYTHON, ['-c', successor], { cwd: '../python/python' })
  holder.kill('SIGCONT')
  assert.deepEqual(await holder.exited, [0, null])
  assert.equal(await server.get('app:stock'), 'first second')
})
