// A client uses the store that was configured, or says why it cannot.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import { createServer } from 'node:tls'
import { Worker } from 'node:worker_threads'
import { Busy, connect } from 'leasehold'
import { toError } from '../dist/errors.js'
import { cli, exec, logs, redis, unixOnly, until, windows } from './support.mjs'

const cwd = mkdtempSync(`${tmpdir()}/leasehold-`)
test.after(() => rmSync(cwd, { recursive: true }))

function setVariables(t, variables) {
  Object.assign(process.env, variables)
  t.after(() => {
    for (const name of Object.keys(variables)) delete process.env[name]
  })
}

async function inWorker(code) {
  const source = `const { connect } = require(process.cwd())
    ;(async () => { ${code} })().catch((it) => it.message)
      .then((it) => require('node:worker_threads').parentPort.postMessage(it))`
  return (await once(new Worker(source, { eval: true }), 'message'))[0]
}

test("another library's arguments get the next step", () => {
  assert.throws(() => connect({ host: 'cache', port: 6379 }), /TypeError.*"host".*as a URL/)
  assert.throws(() => connect({ query() {}, end() {}, max: 10 }), /TypeError.*takes a URL/)
  assert.throws(() => connect(redis, { keyPrefix: 'app:' }), /TypeError.*prefix plus name/)
  assert.throws(() => connect(`${redis}?keyPrefix=app:`), { hint: /prefix plus name/ })
  assert.throws(() => connect(redis, { prefix: '{app}:' }), { hint: /prefix plus name/ })
  assert.throws(() => connect(redis).lock('job', { host: 'a' }), /"host"; the options are/)
})

test('contention is busy, and no outage', () => {
  const error = toError({ code: 'contended', message: 'every write lost' })
  assert(error instanceof Busy)
  assert.equal(error.code, 'contended')
})

test('without a URL it agrees with the CLI, and with one it refuses', unixOnly, async (t) => {
  setVariables(t, { LEASEHOLD_URL: redis, LEASEHOLD_PREFIX: t.name, LEASEHOLD_TOKEN_BASE: 2 ** 52 })
  for (const locks of [connect(), connect({ ttl: '1h' })]) {
    await locks.lock('job').run(async (guard) => {
      assert(guard.fencingToken > 2 ** 52)
      await assert.rejects(cli('run', '-n', 'job', '--', 'true'), /held by/)
    })
  }
  assert.throws(() => connect(undefined), /TypeError.*LEASEHOLD_URL/)
  assert.throws(() => connect({ url: redis }), TypeError)
  assert.throws(() => connect(redis), /Invalid.*ignores LEASEHOLD_PREFIX/)
  assert.throws(() => connect(redis, { prefix: '' }), /Invalid.*ignores LEASEHOLD_TOKEN_BASE/)
  connect(redis, { prefix: '', tokenBase: 0 })
  connect('memory:')
})

test("a worker's environment counts, or is refused where the store cannot see it", async () => {
  const connects = `process.env.LEASEHOLD_URL = 'memory:'; await connect().ping(); return 'ok'`
  assert.equal(await inWorker(connects), 'ok')
  const moves = `process.env.XDG_STATE_HOME = ${JSON.stringify(cwd)}; connect('file:')`
  assert.match(await inWorker(moves), /cannot see .* XDG_STATE_HOME/)
})

test('the environment is checked until the store has read it', unixOnly, async (t) => {
  setVariables(t, { XDG_STATE_HOME: cwd })
  const code = `const [used, unused] = [connect('file:'), connect('file:')]
    const [lock, election] = [unused.lock('job'), unused.election('job')]
    await used.ping()
    process.env.XDG_STATE_HOME += '/other'
    const calls = [unused.ping(), unused.list(), lock.run(Date), unused.oncePer('a', '1h').run(Date),
      election.leader(), election.observe().next(), used.ping(), unused.close()]
    return (await Promise.allSettled(calls)).map((it) => it.reason?.message)`
  const refusal = "the store cannot see this program's change to XDG_STATE_HOME"
  const messages = (await inWorker(code)).map((it) => it?.slice(0, refusal.length))
  assert.deepEqual(messages, [...Array(6).fill(refusal), undefined, undefined])
})

test("a worker's PGSERVICE is refused only if it could select the server or its security", async () => {
  const code = (url) => `process.env.PGSERVICE = 'reports'; connect('${url}'); return 'ok'`
  assert.equal(await inWorker(code('postgres://app@db/shop?sslmode=require')), 'ok')
  assert.match(await inWorker(code('postgres://app@db/shop')), /cannot see .* PGSERVICE/)
  assert.match(await inWorker(code('postgres:///shop')), /cannot see .* PGSERVICE/)
})

test('a variable that no bucket reads may differ', async () => {
  const code = `process.env.AWS_LAMBDA_FUNCTION_NAME = 'job'; connect('s3://bucket'); return 'ok'`
  assert.equal(await inWorker(code), 'ok')
})

test('a store that is not there is logged while the caller waits', unixOnly, async () => {
  const locks = connect(`redis+unix://${cwd}/absent`)
  const waiter = assert.rejects(locks.lock('job').acquire(), { code: 'closed' })
  try {
    await until(() => logs.some((it) => /still waiting.*absent.*hint=/.test(it.message)))
  } finally {
    await Promise.all([locks.close(), waiter])
  }
})

test('the file store is refused on Windows', { skip: !windows }, async () => {
  await assert.rejects(async () => connect('file:').ping(), /does not run on Windows/)
})

test('an unknown certificate authority ends the wait, and names NODE_EXTRA_CA_CERTS', async (t) => {
  const make = 'req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=db'
  await exec('openssl', [...make.split(' '), '-addext', 'basicConstraints=CA:FALSE'], { cwd })
  const [key, cert] = ['key', 'cert'].map((it) => readFileSync(`${cwd}/${it}`))
  const server = createServer({ key, cert }).listen(0, '127.0.0.1').unref()
  await once(server, 'listening')
  setVariables(t, { NODE_EXTRA_CA_CERTS: `${cwd}/cert` })
  const lock = connect(`rediss://127.0.0.1:${server.address().port}`).lock('job')
  await assert.rejects(lock.acquire({ signal: AbortSignal.timeout(30_000) }), {
    code: 'denied',
    hint: /NODE_EXTRA_CA_CERTS.*\?ca=/,
  })
})
