import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'leasehold'
import { dispatcher } from '../dist/dispatcher.js'
import { forwardEvents } from '../dist/reports.js'
import { exec, logs, until } from './support.mjs'

test("a hook gets its own client's events, the last of them before close() resolves", async () => {
  const events = []
  const locks = connect('memory:', { onEvent: (event) => events.push(event) })
  const token = await locks.lock('job').run(async (guard) => {
    await Promise.all([locks.lock('job').tryAcquire(), sleep(50)])
    return guard.fencingToken
  })
  await assert.rejects(locks.lock('lost').run(() => locks.simulateLoss('lost')))
  await connect('memory:').lock('other').run(Date)
  const kept = await locks.lock('kept').acquire()
  await locks.close()
  assert.deepEqual(
    events.map((it) => `${it.lock} ${it.kind} ${it.reason}`),
    [
      'job acquired null',
      'job not_acquired busy',
      'job released null',
      'lost acquired null',
      'lost lost revoked',
      'kept acquired null',
      'kept released closed',
    ],
  )
  assert(events[2].duration > 40 && events[2].fencingToken === token && !kept.held)
})

test('a hook that hangs, throws or rejects costs no lock and no event', async () => {
  const failure = new RangeError('broken')
  const hooks = [() => new Promise(Date), () => assert.fail(failure), () => Promise.reject(failure)]
  for (const hook of hooks) {
    let count = 0
    const locks = connect('memory:', { onEvent: () => ++count && hook() })
    await locks.lock('job').run(Date)
    await locks.close()
    assert.equal(count, 2)
  }
  await until(() => logs.filter((it) => it.message.includes('broken')).length === 2)
  assert.throws(() => connect('memory:', { onEvent: {} }), /TypeError: onEvent/)
})

test('whatever a hook or a logger throws, the process lives', async () => {
  const script = `const { connect, setLogger } = require(process.cwd())
    const hostile = { [Symbol.for('nodejs.util.inspect.custom')]() { throw 0 }, toString: null }
    void (async () => {
      for (const thrown of [Symbol(), Object.create(null), hostile]) {
        const fail = () => { throw thrown }
        setLogger(fail)
        const locks = connect('memory:', { onEvent: fail })
        await locks.lock('job').run(Date)
        await locks.close()
      }
    })()`
  const { stderr } = await exec(process.execPath, ['-e', script])
  assert.equal(stderr.match(/onEvent failed/g).length, 3)
})

test('a stalled async hook gets a bounded number of events, and more once it resumes', async () => {
  let count = 0
  const { promise: stalled, resolve: resume } = Promise.withResolvers()
  // A feed in place of the addon's, which needs seconds for so many events.
  const batches = [70_000, 2].map((length) => JSON.stringify(Array(length).fill({})))
  const key = -1
  const complete = () => dispatcher.callbacks.get(key)([key, batches.shift() ?? null])
  const feed = { read: () => setImmediate(complete) && key }
  const warnings = () => logs.filter((it) => it.message.includes('events were dropped'))
  await forwardEvents(feed, () => {
    if (++count === 65_536) resume()
    return stalled
  })
  assert.deepEqual([count, warnings().length], [65_536 + 2, 1])
})
