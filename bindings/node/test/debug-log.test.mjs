// LEASEHOLD_DEBUG is read once, so each test starts a process.

import assert from 'node:assert/strict'
import { exec, redis, testOn } from './support.mjs'

const test = testOn(redis)

const contention = `
  const holder = await locks.lock('job').acquire()
  const waiter = locks.lock('job').run(() => {})
  while (!(await locks.inspect('job')).waiting);
  await holder.release()
  await waiter`

/** What a slow logger has printed when the process ends. */
async function logOf(script, { variable, verbose, ending = '' }) {
  const code = script(`
    setLogger(async ({ level, message }) => {
      await new Promise((resolve) => setTimeout(resolve, 30).unref())
      console.log(level, message)
    }, { verbose: ${verbose} })
    ${contention}
    ${ending}`)
  const env = { ...process.env, LEASEHOLD_DEBUG: variable }
  return (await exec(process.execPath, ['-e', code], { env })).stdout
}

test('the debug log shows the steps of a contended lock', async (_, script) => {
  for (const ending of ['', 'await locks.close(); process.exit()']) {
    const log = await logOf(script, { variable: '1', verbose: true, ending })
    assert.match(log, /^debug lock "job": waiting, holder=process \d+ .*ahead=0/m)
    for (const step of ['acquired, waited_ms', 'released, held_ms']) {
      const line = new RegExp(`^debug lock "job": ${step}=.*, fencing_token=\\d+$`, 'gm')
      assert.equal(log.match(line)?.length, 2, log)
    }
  }
})

test('the debug log needs both the variable and a verbose logger', async (_, script) => {
  assert.equal(await logOf(script, { variable: undefined, verbose: true }), '')
  assert.equal(await logOf(script, { variable: '1', verbose: false }), '')
})

test('without the debug log, the application has all of its exit listeners', async (_, script) => {
  const ending = "console.log(process.listenerCount('beforeExit'))"
  assert.equal(await logOf(script, { variable: undefined, verbose: true, ending }), '0\n')
})
