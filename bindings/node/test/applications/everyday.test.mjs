// The leader of examples/leader.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { connect } from 'leasehold'
import { exec, isFree, redis, until } from '../support.mjs'

/** Starts the example on this test's server. */
function start(prelude) {
  const example = readFileSync('../../examples/leader/dispatcher.mjs', 'utf8')
  const code = example.replace('redis://127.0.0.1:6379', redis)
  return exec(process.execPath, ['--input-type=module', '-e', prelude + code])
}

/** A batch prints its token, lasts until the test sends a line, and says whether it still leads. */
const BATCH = `async function processBatch(guard) {
  console.log(guard.fencingToken)
  await new Promise((resolve) => process.stdin.ref().once('data', resolve))
  process.stdin.unref()
  console.log(guard.held)
}
process.once('SIGTERM', () => console.log('stopping'))\n`

test('a leader stands again and finishes its batch, and a follower stops at once', async (t) => {
  const locks = connect(redis)
  t.after(() => locks.close())
  const leader = start(BATCH)
  t.after(() => leader.child.kill('SIGKILL'))
  const lines = createInterface(leader.child.stdout)[Symbol.asyncIterator]()
  const line = async () => (await lines.next()).value
  const first = Number(await line())
  await locks.forceRelease('dispatcher', (await locks.inspect('dispatcher')).holders[0].owner)
  await until(async () => {
    leader.child.stdin.write('\n')
    await line()
    return (await line()).startsWith('not leading')
  })
  assert(Number(await line()) > first)

  const follower = start(BATCH)
  await until(async () => (await locks.inspect('dispatcher')).waiting === 1)
  follower.child.kill()
  assert.equal((await follower).stdout, 'stopping\n')

  leader.child.kill()
  assert.equal(await line(), 'stopping')
  leader.child.stdin.write('\n')
  assert.equal(await line(), 'true')
  await leader
  assert(await isFree(locks, 'dispatcher'))
})
