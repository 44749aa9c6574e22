// Builds the files of examples/node, and runs them under their real frameworks.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { Agent, request } from 'node:http'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { after, beforeEach, test } from 'node:test'
import { connect } from 'leasehold'
import { createTable } from 'leasehold/fence'
import pg from 'pg'
import { exec, redis, until } from '../support.mjs'
import { database, env, folder, frameworks, project, tool, tsc } from './projects.mjs'

const port = process.env.LEASEHOLD_TEST_PORT
const locks = connect(redis)
const pool = new pg.Pool({ connectionString: database })
after(() => pool.end())
beforeEach(async () => {
  await pool.query('DROP TABLE IF EXISTS accounts, fences')
  await pool.query('CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance')
  await createTable(pool)
})
const balance = async () => (await pool.query('SELECT balance FROM accounts')).rows[0].balance
const isHeld = async () => (await locks.inspect('accounts/7')).holders.length > 0

function launch(t, cwd, file, variables) {
  const child = spawn(process.execPath, [file], { cwd, env: { ...env, ...variables } })
  const server = { child, output: '', exited: once(child, 'exit') }
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      server.output += text
    })
  t.after(() => child.kill('SIGKILL'))
  return server
}

/** The status of a deposit, or the code of a connection error. */
const post = (address, path = '/accounts/7/deposit') =>
  new Promise((done) =>
    request({ agent: false, ...address, path, method: 'POST' })
      .on('response', (response) => done(response.resume().statusCode))
      .on('error', (error) => done(error.code))
      .end(),
  )

/** Starts a write, and calls `interrupt` while it is blocked on `table`. */
async function interruptWrite(write, interrupt, table = 'accounts') {
  const blocker = await pool.connect()
  await blocker.query(`BEGIN; LOCK ${table} IN SHARE MODE`)
  const outcome = write()
  try {
    await until(async () => (await pool.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount)
    await interrupt()
  } finally {
    blocker.release(true)
  }
  return outcome
}

/** SIGTERM lets a running deposit finish under its lock. */
async function checkShutdown(server, deposit, isStopping) {
  const before = await balance()
  const outcome = await interruptWrite(deposit, async () => {
    server.child.kill()
    await until(isStopping)
    assert(await isHeld(), server.output)
  })
  await until(() => server.child.exitCode !== null || server.child.signalCode)
  assert.deepEqual([await balance(), await isHeld()], [before + 1, false], server.output)
  return outcome
}

/** A deposit through a proxy, which keeps its connection busy until the server ends it. */
async function postThroughProxy(address) {
  const reused = { ...address, agent: new Agent({ keepAlive: true, maxSockets: 1 }) }
  const status = await post(reused)
  await until(async () => typeof (await post(reused, '/none')) !== 'number')
  return status
}

async function checkWebServer(server, address, success, lastPost = postThroughProxy) {
  const isListening = async () => typeof (await post(address, '/none')) === 'number'
  await until(async () => server.child.exitCode !== null || (await isListening()))
  assert.equal(await post(address), success, server.output)
  const postTo = (id) => post(address, `/accounts/${id}/deposit`)
  const spellings = ['7', '007', '%37']
  const customer = async (id) => {
    for (let round = 0; round < 13; round++) assert.equal(await postTo(id), success)
  }
  await Promise.all(spellings.map(customer))
  assert.equal(await balance(), 40)

  const blocked = await locks.lock('accounts/7').run(() => Promise.all(spellings.map(postTo)))
  assert.deepEqual(blocked, [409, 409, 409])

  assert.equal(await postTo('8'), 404)
  for (const id of ['undefined', '7abc', '7.5', 'x'.repeat(600)])
    assert.equal(await postTo(id), 400, id)
  const marks = await pool.query('SELECT resource FROM fences')
  assert.deepEqual(marks.rows, [{ resource: 'accounts/7' }])

  await pool.query('UPDATE fences SET fence = $1', [2 ** 53])
  assert.deepEqual([await post(address), await balance()], [500, 40])
  await until(() => server.output.includes('has been claimed with'))
  await pool.query('DELETE FROM fences')

  const isStopping = async () => !(await isListening())
  assert.equal(await checkShutdown(server, () => lastPost(address), isStopping), success)
}

test('the subpaths have types under every module resolution', async (t) => {
  const cwd = await project(t, ['accounts.test.ts'])
  // TypeScript 5 uses node10 for CommonJS by default, and TypeScript 7 does not have it.
  const legacy = '--strict --skipLibCheck --target es2022 --module commonjs --esModuleInterop'
  await tool(cwd, 'typescript-5/bin/tsc', `--noEmit ${legacy} accounts.test.ts`.split(' '))
  for (const [module, resolution] of [
    ['node16', 'node16'],
    ['esnext', 'bundler'],
  ])
    await tsc(cwd, `--noEmit --module ${module} --moduleResolution ${resolution} accounts.test.ts`)
})

test('the samples of the guide pass a strict type check', async (t) => {
  const cwd = await project(t, [], { type: 'module' })
  const blocks = fs.readFileSync('../../docs/node.md', 'utf8').match(/(?<=```js\n).*?(?=```)/gs)
  const charge = 'declare function charge(token: number, signal: AbortSignal): Promise<void>'
  const pool = "declare const pool: import('pg').Pool"
  fs.writeFileSync(`${cwd}/guide.ts`, `${blocks.join('')}${charge}\n${pool}`)
  await tsc(cwd, '--noEmit --module nodenext --types node guide.ts')
})

test('Express, also with a client that leaves while its request waits', async (t) => {
  const cwd = await project(t, ['express.mjs'], { type: 'module' })
  await tsc(cwd, '--noEmit --module nodenext accounts.ts')
  const address = { socketPath: `${folder(t, tmpdir())}/a` }
  const server = launch(t, cwd, 'express.mjs', { PORT: address.socketPath })
  await until(async () => (await post(address, '/none')) === 404)
  await locks.lock('accounts/7').run(async () => {
    const leaving = request({ ...address, path: '/accounts/7/deposit', method: 'POST' })
    leaving.on('error', () => {}).end()
    await until(async () => (await locks.inspect('accounts/7')).waiting === 1)
    leaving.destroy()
    // The server has seen the disconnect by the time it answers a later request.
    await post(address, '/none')
  })
  await until(async () => (await balance()) === 1 && !(await isHeld()))

  await pool.query('UPDATE accounts SET balance = 0')
  await checkWebServer(server, address, 200)
})

test('NestJS', async (t) => {
  const cwd = await project(t, ['main.ts'], { type: 'module' })
  await tsc(cwd, '--module nodenext --experimentalDecorators --emitDecoratorMetadata main.ts')
  const sockets = folder(t, tmpdir())
  const begun = Date.now()
  const replicas = ['a', 'b', 'c'].map((name) =>
    launch(t, cwd, 'main.js', { PORT: `${sockets}/${name}`, REPORT_PERIOD_MS: '1000' }),
  )
  await checkWebServer(replicas[0], { socketPath: `${sockets}/a` }, 201)
  const reports = () => replicas.flatMap((it) => it.output.match(/report sent/g) ?? []).length
  await until(() => reports() >= 3)
  assert(reports() <= (Date.now() - begun) / 1000, `${reports()} reports`)
})

test("NestJS's @Transactional() stores 100 of 100 deposits, and refuses a stale holder", async (t) => {
  const cwd = await project(t, ['transactional.ts', 'with-typeorm.ts'], { type: 'module' })
  await tsc(
    cwd,
    '--module nodenext --experimentalDecorators --emitDecoratorMetadata transactional.ts',
  )
  fs.copyFileSync('test/applications/nest-deposits.mjs', `${cwd}/deposits.mjs`)
  const deposit = (count) => exec(process.execPath, ['deposits.mjs', count], { cwd, env })
  await Promise.all([deposit('50'), deposit('50')])
  assert.equal(await balance(), 100)
  await pool.query('UPDATE fences SET fence = 9007199254740991')
  await assert.rejects(deposit('1'), /Stale/)
  assert.equal(await balance(), 100)
})

test('a NestJS job that gets SIGTERM halfway finishes, and is recorded as succeeded', async (t) => {
  const cwd = await project(t, ['main.ts'], { type: 'module' })
  await tsc(cwd, '--module nodenext --experimentalDecorators --emitDecoratorMetadata main.ts')
  const blocker = await pool.connect()
  await blocker.query('BEGIN; LOCK accounts')
  const [socketPath, prefix] = [`${folder(t, tmpdir())}/a`, 'deployment/']
  const variables = { PORT: socketPath, REPORT_PERIOD_MS: '3000', LEASEHOLD_PREFIX: prefix }
  const server = launch(t, cwd, 'main.js', variables)
  const monitor = connect(redis, { prefix })
  const outcome = async () => (await monitor.jobs())[0]?.lastRun.outcome
  try {
    await until(async () => (await outcome()) === 'running')
    server.child.kill()
    await until(async () => typeof (await post({ socketPath }, '/none')) !== 'number')
  } finally {
    blocker.release(true)
  }
  await server.exited
  assert.match(server.output, /report sent/)
  assert.equal(await outcome(), 'succeeded', server.output)
})

test('Next.js standalone', async (t) => {
  const cwd = await project(t, ['next.config.mjs', 'app/accounts/[id]/deposit/route.ts'])
  await tool(cwd, '.bin/next', ['build'])
  // Away from the project's node_modules, as in a container image.
  const image = folder(t, tmpdir())
  await exec('cp', ['-a', `${cwd}/.next/standalone/.`, image])
  const server = launch(t, image, 'server.js', { HOSTNAME: '127.0.0.1', PORT: port })
  // Next.js has no option that ends a busy connection.
  await checkWebServer(server, { host: '127.0.0.1', port }, 200, post)
})

test('BullMQ', async (t) => {
  const cwd = await project(t, ['worker.ts'])
  await tsc(cwd, '--module nodenext worker.ts')
  const worker = launch(t, cwd, 'worker.js')
  const { Queue } = createRequire(`${frameworks}/`)('bullmq')
  const queue = new Queue('deposits', { connection: { url: redis } })
  t.after(() => queue.close())
  const add = (id = 7) => queue.add('deposit', { id }, { attempts: 3 })

  await locks.lock('accounts/7').run(async () => {
    const { id } = await add('007')
    await until(async () => (await queue.getJob(id)).attemptsMade > 0)
    assert.equal(await balance(), 0)
  })
  for (const id of ['7abc', null, '']) {
    const invalid = await add(id)
    await until(() => invalid.isFailed())
    assert.equal((await queue.getJob(invalid.id)).attemptsMade, 1)
  }
  for (let round = 0; round < 13; round++) await Promise.all([7, '7', '07'].map((id) => add(id)))
  await until(async () => (await queue.getCompletedCount()) === 40)
  assert.equal(await balance(), 40)

  // A deposit whose lock is lost is stored once, whether it notices before or after its commit.
  await interruptWrite(add, async () => {
    const { holders } = await locks.inspect('accounts/7')
    assert(await locks.forceRelease('accounts/7', holders[0].owner))
  })
  await until(async () => (await queue.getCompletedCount()) === 41)
  assert.equal(await balance(), 41)

  // A closing worker drops the connection on which it waits for jobs.
  const job = await checkShutdown(worker, add, async () => (await queue.getWorkersCount()) === 0)
  assert.deepEqual([await job.getState(), worker.child.exitCode], ['completed', 0])
})

test('the sample tests pass, and leave the real store alone', async (t) => {
  const cwd = await project(t, ['accounts.test.ts'])
  await tsc(cwd, '--module nodenext accounts.test.ts')
  const { stdout } = await exec(process.execPath, ['accounts.test.js'], { cwd, env })
  assert.match(stdout, /pass 3/)
  assert.deepEqual(await locks.list('daily-report'), [])
})

test('Jest finds no open handle', async (t) => {
  const cwd = await project(t, [])
  fs.writeFileSync(
    `${cwd}/lock.test.js`,
    `test('locks', async () => {
      const locks = require('leasehold').connect('memory:', { onEvent() {} })
      await locks.lock('a').run(() => {})
      await locks.close()
    }, 60_000)`,
  )
  const { stdout, stderr } = await tool(cwd, '.bin/jest', ['--detectOpenHandles'])
  assert.match(stderr, /Tests: +1 passed/)
  assert.doesNotMatch(stdout + stderr, /open handle/)
})

test('a unique BullMQ job is done once through failures and a killed worker', async (t) => {
  const cwd = await project(t, ['exports.ts'])
  await tsc(cwd, '--module nodenext exports.ts')
  fs.writeFileSync(
    `${cwd}/worker.js`,
    `const options = { connection: { url: '${redis}' }, lockDuration: 5000, stalledInterval: 1000 }
    new (require('bullmq').Worker)('exports', require('./exports.js').handleExport, options)`,
  )
  // The first two inserts fail. There is no primary key, so that a repetition would show.
  await pool.query(`CREATE SEQUENCE attempts;
    CREATE TABLE exports (id text, balance integer, CHECK (nextval('attempts') > 2))`)
  process.env.LEASEHOLD_URL = redis
  const require = createRequire(`${cwd}/`)
  const { requestExport } = require('./exports.js')
  const queue = new (require('bullmq').Queue)('exports', { connection: { url: redis } })
  t.after(() => queue.close())
  const taken = async () => (await locks.list()).filter((it) => it.name.includes('exports/'))
  const assertExported = async (...jobs) => {
    await until(() => jobs.at(-1).isCompleted(), 120_000)
    const { rows } = await pool.query('SELECT id FROM exports')
    assert.deepEqual([rows, await taken()], [jobs.map(({ id }) => ({ id })), []])
  }

  await assert.rejects(requestExport(queue, null), /invalid id/)
  const full = { add: () => Promise.reject(new Error('the queue is full')) }
  await assert.rejects(requestExport(full, 7), /the queue is full/)
  const retried = await requestExport(queue, 7)
  assert.equal(await requestExport(queue, '07'), null)
  const worker = launch(t, cwd, 'worker.js')
  await until(async () => (await retried.isDelayed()) && (await locks.list('queued/')).length)
  await assertExported(retried)
  assert.equal((await queue.getJob(retried.id)).attemptsMade, 3)
  await retried.retry('completed')
  await assertExported(retried)

  const failing = await queue.add('export', { ...retried.data, id: 'not a number' })
  await until(() => failing.isFailed())
  await assertExported(retried)

  const kill = async () => {
    assert.equal(await requestExport(queue, 7), null)
    const [{ holders }, ...others] = await taken()
    assert(holders[0].description.startsWith(`process ${worker.child.pid} `))
    assert(holders[0].remaining <= 30_000 && others.length === 0)
    worker.child.kill('SIGKILL')
    await worker.exited
  }
  const killed = await interruptWrite(() => requestExport(queue, 7), kill, 'exports')
  launch(t, cwd, 'worker.js')
  await assertExported(retried, killed)
})
