// Runs the samples of docs/service.md as one server.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { Agent, get } from 'node:http'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { connect } from 'leasehold'
import { exec, isFree, redis, unixOnly, until } from './support.mjs'

const page = readFileSync('../../docs/service.md', 'utf8')
const [shutdown, handler] = page.match(/(?<=```js\n).*?(?=```)/gs)

/** Starts a server whose export lasts until the test sends a line. */
async function start(t, wait = '1m') {
  const source = `
    import { once } from 'node:events'
    import { createServer } from 'node:http'
    import { connect } from 'leasehold'
    const locks = connect('${redis}', { prefix: 'service:', ttl: '10m', wait: '${wait}' })
    async function buildExport() {
      console.log('exporting')
      await once(process.stdin, 'data')
      console.log('exported')
    }
    const server = createServer(handle)
    server.listen(0, '127.0.0.1', () => console.log(server.address().port))
    ${handler}
    ${shutdown}
    process.once('SIGTERM', () => console.log('stopping'))`
  const ended = exec(process.execPath, ['--input-type=module', '-e', source])
  ended.catch(() => {})
  const locks = connect(redis, { prefix: 'service:' })
  t.after(() => ended.child.kill('SIGKILL'))
  t.after(() => locks.close())
  const lines = createInterface(ended.child.stdout)[Symbol.asyncIterator]()
  const line = async () => (await lines.next()).value
  const port = await line()
  const request = (agent = false) => get({ host: '127.0.0.1', port, agent }).on('error', () => {})
  return { child: ended.child, ended, line, locks, request }
}

test('a request that the user has closed leaves the queue, and does no work', async (t) => {
  const { child, line, locks, request } = await start(t)
  const waiting = async () => (await locks.inspect('exports/7')).waiting
  await locks.lock('exports/7').run(async () => {
    const leaving = request()
    await until(async () => (await waiting()) === 1)
    leaving.destroy()
    await until(async () => (await waiting()) === 0)
  })
  request()
  assert.equal(await line(), 'exporting')
  child.stdin.write('\n')
  await until(() => isFree(locks, 'exports/7'))
})

test('a busy lock gets the status 409, and the server goes on', async (t) => {
  const { locks, request } = await start(t, '0s')
  await locks.lock('exports/7').run(async () => {
    for (const _ of [1, 2]) assert.equal((await once(request(), 'response'))[0].statusCode, 409)
  })
})

test('a connection that stays busy does not block the shutdown', unixOnly, async (t) => {
  const { child, ended, line, request } = await start(t)
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  t.after(() => agent.destroy())
  const [first, second] = [request(agent), request(agent)]
  first.on('response', (response) => response.resume())
  assert.equal(await line(), 'exporting')
  child.kill()
  assert.equal(await line(), 'stopping')
  child.stdin.write('\n')
  assert.deepEqual([await line(), await line()], ['exported', 'exporting'])
  child.stdin.write('\n')
  const [response] = await once(second, 'response')
  assert.equal(response.resume().headers.connection, 'close')
  await ended
})

test('SIGTERM waits for the work of a request that was closed', unixOnly, async (t) => {
  const { child, ended, line, locks, request } = await start(t)
  const leaving = request()
  assert.equal(await line(), 'exporting')
  leaving.destroy()
  child.kill()
  assert.equal(await line(), 'stopping')
  assert(!(await isFree(locks, 'exports/7')))
  child.stdin.write('\n')
  assert.deepEqual([await line(), await line()], ['exported', 'still held: []'])
  await ended
  assert(await isFree(locks, 'exports/7'))
})
