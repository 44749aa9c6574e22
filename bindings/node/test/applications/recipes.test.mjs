// Builds the files of docs/recipes-node.md, and runs them under their real frameworks.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { request } from 'node:http'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { dirname, resolve } from 'node:path'
import { after, beforeEach, test } from 'node:test'
import { connect } from 'leasehold'
import { createTable } from 'leasehold/fence'
import pg from 'pg'
import { exec, redis, until } from '../support.mjs'

const frameworks = resolve('../../target/frameworks')
const { LEASEHOLD_TEST_DATABASE: database, LEASEHOLD_TEST_PORT: port } = process.env
const env = {
  ...process.env,
  DATABASE_URL: database,
  LEASEHOLD_URL: redis,
  REDIS_URL: redis,
  NEXT_TELEMETRY_DISABLED: '1',
}
const page = fs.readFileSync('../../docs/recipes-node.md', 'utf8')
const samples = Object.fromEntries(
  Array.from(page.matchAll(/```[jt]s\n(\/\/ (\S+)\n.*?)```/gs), ([, text, name]) => [name, text]),
)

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

function folder(t, parent) {
  const path = fs.mkdtempSync(`${parent}/project-`)
  t.after(() => fs.rmSync(path, { recursive: true, maxRetries: 5 }))
  return path
}

/** A project with these samples, the frameworks, and a copy of the package. */
async function project(t, names, manifest = {}) {
  const cwd = folder(t, frameworks)
  await exec('cp', ['-al', `${frameworks}/node_modules`, cwd])
  for (const name of ['package.json', 'dist'])
    fs.cpSync(name, `${cwd}/node_modules/leasehold/${name}`, { recursive: true })
  fs.writeFileSync(`${cwd}/package.json`, JSON.stringify(manifest))
  for (const name of ['accounts.ts', ...names]) {
    fs.mkdirSync(dirname(`${cwd}/${name}`), { recursive: true })
    fs.writeFileSync(`${cwd}/${name}`, samples[name])
  }
  return cwd
}

const tool = (cwd, name, args) =>
  exec(`node_modules/.bin/${name}`, args, { cwd, env, timeout: 600_000 }).catch((error) =>
    assert.fail(`${error.message}${error.stdout}`),
  )

const tsc = (cwd, args) =>
  tool(cwd, 'tsc', `--strict --skipLibCheck --target es2022 ${args}`.split(' '))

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
    request({ ...address, path, method: 'POST', agent: false })
      .on('response', (response) => done(response.resume().statusCode))
      .on('error', (error) => done(error.code))
      .end(),
  )

/** Starts a deposit, and calls `interrupt` while it is stuck at its UPDATE. */
async function interruptDeposit(deposit, interrupt) {
  const blocker = await pool.connect()
  await blocker.query('BEGIN; SELECT FROM accounts FOR UPDATE')
  const outcome = deposit()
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
  const outcome = await interruptDeposit(deposit, async () => {
    server.child.kill()
    await until(isStopping)
    assert(await isHeld(), server.output)
  })
  await until(() => server.child.exitCode !== null || server.child.signalCode)
  assert.deepEqual([await balance(), await isHeld()], [before + 1, false], server.output)
  return outcome
}

async function checkWebServer(server, address, success) {
  const isListening = async () => typeof (await post(address, '/none')) === 'number'
  await until(async () => server.child.exitCode !== null || (await isListening()))
  assert.equal(await post(address), success, server.output)
  const customer = async () => {
    for (let round = 0; round < 13; round++) assert.equal(await post(address), success)
  }
  await Promise.all([1, 2, 3].map(customer))
  assert.equal(await balance(), 40)

  assert.equal(await locks.lock('accounts/7').run(() => post(address)), 409)

  await pool.query('UPDATE fences SET fence = $1', [2 ** 53])
  assert.deepEqual([await post(address), await balance()], [500, 40])
  await until(() => server.output.includes('has been claimed with'))
  await pool.query('DELETE FROM fences')

  const isStopping = async () => !(await isListening())
  assert.equal(await checkShutdown(server, () => post(address), isStopping), success)
}

test('leasehold/fence has types under every module resolution', async (t) => {
  const cwd = await project(t, [])
  for (const [module, resolution] of [
    ['commonjs', 'node10'],
    ['node16', 'node16'],
    ['esnext', 'bundler'],
  ])
    await tsc(cwd, `--noEmit --module ${module} --moduleResolution ${resolution} accounts.ts`)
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

test('Next.js standalone', async (t) => {
  const cwd = await project(t, ['next.config.mjs', 'app/accounts/[id]/deposit/route.ts'])
  await tool(cwd, 'next', ['build'])
  // Away from the project's node_modules, as in a container image.
  const image = folder(t, tmpdir())
  await exec('cp', ['-a', `${cwd}/.next/standalone/.`, image])
  const server = launch(t, image, 'server.js', { HOSTNAME: '127.0.0.1', PORT: port })
  await checkWebServer(server, { host: '127.0.0.1', port }, 200)
})

test('BullMQ', async (t) => {
  const cwd = await project(t, ['worker.ts', 'enqueue.ts'])
  await tsc(cwd, '--module nodenext worker.ts enqueue.ts')
  const worker = launch(t, cwd, 'worker.js')
  const { Queue } = createRequire(`${frameworks}/`)('bullmq')
  const queue = new Queue('deposits', { connection: { url: redis } })
  t.after(() => queue.close())
  const add = () => queue.add('deposit', { id: '7' }, { attempts: 3 })

  await locks.lock('accounts/7').run(async () => {
    const { id } = await add()
    await until(async () => (await queue.getJob(id)).attemptsMade > 0)
  })
  for (let count = 1; count < 40; count++) await add()
  await until(async () => (await queue.getCompletedCount()) === 40)
  assert.equal(await balance(), 40)

  await queue.pause()
  const producer = `const queue = new (require('bullmq').Queue)('deposits', { connection: { url: '${redis}' } })
    const request = () => require('./enqueue.js').requestDeposit(queue, '7').then(Boolean).then(console.log)
    request().then(request).then(() => queue.close())`
  const { stdout } = await exec(process.execPath, ['-e', producer], { cwd, env })
  assert.deepEqual([stdout, await isHeld()], ['true\nfalse\n', true])
  await queue.resume()
  await until(async () => (await queue.getCompletedCount()) === 41)
  assert.deepEqual([await balance(), await isHeld()], [41, false])

  // A deposit that commits although its lock was lost is not repeated.
  await interruptDeposit(add, async () => {
    const { holders } = await locks.inspect('accounts/7')
    assert(await locks.forceRelease('accounts/7', holders[0].owner))
  })
  await until(async () => (await queue.getCompletedCount()) === 42)
  assert.equal(await balance(), 42)

  // A closing worker drops the connection on which it waits for jobs.
  const job = await checkShutdown(worker, add, async () => (await queue.getWorkersCount()) === 0)
  assert.deepEqual([await job.getState(), worker.child.exitCode], ['completed', 0])
})
