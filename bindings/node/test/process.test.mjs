import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import Redis from 'ioredis'
import { exec, isFree, redis, testOn, unixOnly, until } from './support.mjs'

const test = testOn(redis)
const node = (code) =>
  exec(process.execPath, ['--expose-gc', '--unhandled-rejections=strict', '-e', code])
const hold = `globalThis.guard = await locks.lock('job').acquire(); console.log();`

test('a lock survives an event loop that is blocked for four TTLs', async (locks) => {
  await locks.lock('job', { ttl: '1s' }).run(async (guard) => {
    const capped = await locks.lock('capped', { atMost: '2s' }).acquire()
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000)
    assert.deepEqual([guard.held, capped.held], [true, false])
  })
})

test('a held lock keeps no process alive, and is released at exit', async (locks, script) => {
  await node(script(`${hold} guard.signal`))
  assert(await isFree(locks))
})

test('a waiting call keeps the process alive, and leaves the queue at exit', async (locks, script) => {
  await locks.lock('job').run(async () => {
    const done = node(script(`process.stdin.once('data', () => process.exit(7)).unref(); ${hold}`))
    await until(async () => (await locks.inspect('job')).waiting)
    done.child.stdin.write('\n')
    await assert.rejects(done, { code: 7 })
    assert.equal((await locks.inspect('job')).waiting, 0)
  })
})

test('exit does not wait for a store that hangs', async (_, script) => {
  const done = node(script(`${hold} process.stdin.resume()`))
  await once(done.child.stdout, 'data')
  const server = new Redis(redis)
  await server.client('PAUSE', 600_000, 'WRITE')
  done.child.stdin.end()
  await done.finally(() => server.client('UNPAUSE').then(() => server.quit()))
})

test('SIGTERM releases only with a handler', unixOnly, async (locks, script) => {
  for (const handler of [`process.once('SIGTERM', () => process.exit(1));`, '']) {
    const done = node(script(`${handler} ${hold} process.stdin.resume()`))
    await once(done.child.stdout, 'data')
    done.child.kill()
    await assert.rejects(done)
    assert.equal(await isFree(locks), handler !== '')
  }
})

test('work may wait for its signal alone, and no loss is an unhandled rejection', async (_, script) => {
  const code = `
    const lock = (name) => locks.lock(name, { atMost: '1s' })
    globalThis.unheard = [await lock('a').acquire(), await lock('b').acquire()]
    unheard[0].signal
    await lock('job').run((_, signal) => events.once(signal, 'abort')).catch((it) => console.log(it.name))`
  assert.deepEqual(await node(script(code)), { stdout: 'Lost\n', stderr: '' })
})

test('a forgotten guard warns and stays held', async (_, script) => {
  const code = `
    void locks.lock('job').acquire()
    const collector = setInterval(gc, 20)
    await events.once(process, 'warning')
    await locks.lock('job', { wait: 200 }).acquire().catch((it) => console.log(it.name))
    clearInterval(collector)`
  const { stdout, stderr } = await node(script(code))
  assert.equal(stdout, 'Busy\n')
  assert.match(stderr, /"job" was garbage-collected/)
})

test('a terminated worker releases its own locks only', async (locks, script) => {
  await locks.lock('main').run(async () => {
    const code = script(`${hold} await locks.lock('main').acquire()`)
    const worker = new Worker(code, { eval: true, stdout: true })
    await until(async () => (await locks.inspect('main')).waiting)
    await worker.terminate()
    assert(await isFree(locks))
    assert.equal((await locks.inspect('main')).waiting, 0)
  })
})

test('an unrenewed guard may be dropped, and expires quietly', async (_, script) => {
  const code = `
    const records = []
    setLogger((it) => records.push(it.message))
    const acquire = (name, options) => locks.lock(name, options).acquire()
    const dropped = new WeakRef(await acquire('job', { renew: false }))
    void acquire('quiet', { ttl: 500, renew: false })
    globalThis.capped = await acquire('capped', { atMost: 1000 })
    while (dropped.deref() || !records.some((it) => it.includes('capped'))) {
      await timers.promises.setTimeout(20)
      gc()
    }
    console.log(await locks.lock('job').tryAcquire(), records.filter((it) => /quiet"/.test(it)))`
  assert.deepEqual(await node(script(code)), { stdout: 'null []\n', stderr: '' })
})

test('many waiters on one signal cause no warning', async (_, script) => {
  const code = `
    const controller = new AbortController()
    events.setMaxListeners(10, controller.signal)
    const lock = locks.lock('job', { permits: 15 })
    let running = 0
    const work = (_, signal) => ++running < 15 ? events.once(signal, 'abort') : controller.abort()
    const runs = Array.from({ length: 30 }, () => lock.run(work, { signal: controller.signal }))
    console.log((await Promise.allSettled(runs)).filter((it) => it.reason).length)`
  assert.deepEqual(await node(script(code)), { stdout: '15\n', stderr: '' })
})

test('loading the package many times causes no warning and no repeated log', async () => {
  const code = `
    globalThis.setInterval = () => 1 // as under jsdom
    delete AbortSignal.prototype.throwIfAborted
    let locks, count = 0
    for (let round = 0; round < 12; round++) {
      for (const file in require.cache) delete require.cache[file]
      const { connect, setLogger } = require(process.cwd())
      setLogger(() => count++)
      locks = connect('memory:')
    }
    process.on('exit', () => console.log(count))
    const { signal } = new AbortController()
    locks.lock('job').run(() => locks.simulateLoss('job'), { signal }).catch(() => locks.ping())`
  assert.deepEqual(await node(code), { stdout: '1\n', stderr: '' })
})

test('drain waits for running work, refuses new work, and then closes', async (locks, script) => {
  const guard = await locks.lock('job').acquire()
  const waiter = assert.rejects(locks.lock('job').acquire(), /shutting down/)
  assert.deepEqual(await locks.drain('10ms'), ['job'])
  await waiter
  await assert.rejects(locks.lock('other').acquire(), { code: 'unavailable' })
  const drained = locks.drain('1m')
  await guard.release()
  assert.deepEqual(await drained, [])
  await assert.rejects(locks.ping(), { code: 'closed' })
  await assert.rejects(locks.drain(), TypeError)
  // A pending drain keeps the process alive.
  const { stdout } = await node(script(`${hold} console.log(await locks.drain('100ms'))`))
  assert.match(stdout, /job/)
})
