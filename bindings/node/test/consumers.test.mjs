// The package as compilers, bundlers and the example use it.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { resolve } from 'node:path'
import { after, test } from 'node:test'
import { build } from 'esbuild'
import Redis from 'ioredis'
import { connect } from 'leasehold'
import Redlock from 'redlock'
import { exec, redis } from './support.mjs'

const cwd = mkdtempSync(`${tmpdir()}/leasehold-`)
after(() => rmSync(cwd, { recursive: true }))
mkdirSync(`${cwd}/node_modules`)
symlinkSync(resolve('.'), `${cwd}/node_modules/leasehold`)
const program = `
  import { connect } from 'leasehold'
  const lock = connect('memory:').lock('job')
  async function use() {
    await using guard = await lock.acquire()
    return guard
  }
  use().then((guard) => console.log('held: ' + guard.held))`
for (const file of ['app.mts', 'app.cts']) writeFileSync(`${cwd}/${file}`, program)
const node = async (...args) => (await exec(process.execPath, args, { cwd })).stdout

test('`await using` compiles and runs as ESM and CommonJS', async () => {
  // The compiler rewrites `await using` for the first target, and leaves it to Node.js for the other.
  for (const target of ['es2022', 'esnext']) {
    for (const module of ['preserve', 'node16', 'nodenext']) {
      const flags = ['--strict', '--skipDefaultLibCheck', '--target', target, '--module', module]
      await exec(resolve('node_modules/.bin/tsc'), [...flags, 'app.mts', 'app.cts'], { cwd })
    }
    for (const file of ['app.mjs', 'app.cjs']) assert.equal(await node(file), 'held: false\n')
  }
})

test('the declarations of the subpaths have their functions', async () => {
  writeFileSync(
    `${cwd}/subpaths.mts`,
    `export { claim, claimRedis, createTable, Stale } from 'leasehold/fence'
    export { memoryStore } from 'leasehold/testing'`,
  )
  const flags = ['--strict', '--skipDefaultLibCheck', '--noEmit', '--module', 'nodenext']
  await exec(resolve('node_modules/.bin/tsc'), [...flags, 'subpaths.mts'], { cwd })
})

test('a bundle says to mark the package as external, and then works', async () => {
  for (const [format, outfile] of Object.entries({ esm: 'out.mjs', cjs: 'out.cjs' })) {
    const options = {
      absWorkingDir: cwd,
      entryPoints: ['app.mts'],
      bundle: true,
      platform: 'node',
      target: 'node26',
      format,
      outfile,
    }
    await build(options)
    await assert.rejects(node(outfile), /Error: leasehold cannot load.* as external/)
    await build({ ...options, external: ['leasehold'] })
    assert.equal(await node(outfile), 'held: false\n')
  }
})

test('an unsupported platform is named', async () => {
  const code = `Object.defineProperty(process, 'arch', { value: 'mips' }); require('leasehold')`
  await assert.rejects(node('-e', code), /addon for \w+-mips/)
})

test('musl gets its own addon, also without /proc', async () => {
  const loader = '/lib/ld-musl-x86_64.so.1'
  for (const read of [`'r-xp ${loader}'`, `{ throw new Error('no /proc') }`]) {
    const code = `
      Object.defineProperty(process, 'platform', { value: 'linux' })
      Object.defineProperty(process, 'arch', { value: 'mips' })
      const { readFileSync } = fs, maps = () => ${read}
      fs.readFileSync = (path, ...rest) => path === '/proc/self/maps' ? maps() : readFileSync(path, ...rest)
      process.report.getReport = () => ({ sharedObjects: ${read[0] === '{' ? `['${loader}']` : '[]'} })
      require('leasehold')`
    await assert.rejects(
      node('-e', code),
      /addon for linux-mips-musl\..*leasehold\.linux-mips-musl\.node/s,
    )
  }
})

test('under Yarn, the launcher becomes the CLI and leaves no signal ignored', async () => {
  const platform = `${cwd}/node_modules/@leasehold/${process.platform}-${process.arch}`
  mkdirSync(platform, { recursive: true })
  symlinkSync('/bin/sh', `${platform}/leasehold`)
  copyFileSync('../../packaging/npm-launcher', `${cwd}/launcher`)
  const launch = (script) => exec(process.execPath, ['launcher', '-c', script], { cwd })
  const done = launch('echo $$; exit 7')
  await assert.rejects(done, { code: 7, stdout: `${done.child.pid}\n`, stderr: '' })
  for (const name of ['XFSZ', 'PIPE'])
    await assert.rejects(launch(`ulimit -c 0; kill -s ${name} $$`), { signal: `SIG${name}` })
})

test('one of three replicas runs the scheduled job', async () => {
  const env = { ...process.env, LEASEHOLD_URL: redis, SCHEDULE: '* * * * * *' }
  const replica = async () => {
    const done = exec(process.execPath, ['examples/scheduled-job.mjs'], { env })
    const [line] = await Promise.race([once(done.child.stdout, 'data'), done])
    done.child.kill()
    await assert.rejects(done, { code: 1 })
    return line.split(/\s/)[0]
  }
  assert.deepEqual((await Promise.all([1, 2, 3].map(replica))).sort(), [
    'sent',
    'skipped',
    'skipped',
  ])
})

const samples = (page) =>
  readFileSync(page, 'utf8')
    .replace(/'redis:\/\/[^']*'/g, "'memory:'")
    .match(/(?<=```js\n).*?(?=```)/gs)

async function runModule(source) {
  return (await exec(process.execPath, ['--input-type=module', '-e', source])).stdout
}

test('the examples in the docs run', async () => {
  const stubs = `const charge = () => console.log('charged')\n`
  assert.match(await runModule(samples('../../README.md').join('')), /^token \d+\n$/)
  assert.equal(await runModule(stubs + samples('README.md').join('')), 'charged\n')
  // applications/transactions.test.mjs runs the sample that needs a database.
  const manual = samples('../../docs/node.md').filter((it) => !it.includes('pool'))
  const remaining = `(await locks.list('report/')).map((it) => it.name).join()`
  const source = `${stubs}${manual.join('')} console.log(result, ${remaining})`
  assert.match(
    await runModule(source),
    /^charging with token \d+\ncharged\ncharged\nreport\/hourly 0 .*\nsent report\/hourly\n$/,
  )
  const [loss] = samples('../../docs/stores/memory.md')
  assert.equal(await runModule(loss), 'lost invoices/42\n')
  const jobs = samples('../../docs/scheduled-jobs.md').join('')
  assert.match(await runModule(jobs), /^report of \d{4}-.*\n$/m)
})

test('the first program of the manual prints its token or the holder', async (t) => {
  const page = readFileSync('../../docs/node.md', 'utf8')
  const [program] = page.match(/(?<=```js\n).*?(?=```)/s)
  const [free, busy] = page.match(/(?<=```text\n).*?(?=```)/gs)
  writeFileSync(`${cwd}/example.mjs`, program.replace('redis://127.0.0.1:6379', redis))
  assert.match(await node('example.mjs'), new RegExp(`^${free.replace(/\d+/, '\\d+')}$`))
  const locks = connect(redis)
  t.after(() => locks.close())
  await locks.lock('invoices/42').run(async () => {
    const [{ description }] = (await locks.inspect('invoices/42')).holders
    assert.equal(await node('example.mjs'), busy.replace('process 4242 on web-1', description))
  })
})

test('the examples for Prometheus and OpenTelemetry record each event', async () => {
  const [prometheus, telemetry] = ['prometheus', 'otel'].map((name) =>
    readFileSync(`../../examples/metrics/${name}.mjs`, 'utf8'),
  )
  const use = (sample) => `${sample.replace('redis://127.0.0.1:6379', redis)}
    await locks.lock('invoices/42').run(Date)
    await locks.close()\n`
  const exported = await runModule(`import { register } from 'prom-client'
    ${use(prometheus)} console.log(await register.metrics())`)
  assert.equal(exported.match(/^lock_seconds_count.*group="invoices".* 1$/gm).length, 2)
  const collected = await runModule(`import * as sdk from '@opentelemetry/sdk-metrics'
    const reader = new sdk.MetricReader()
    metrics.setGlobalMeterProvider(new sdk.MeterProvider({ readers: [reader] }))
    ${use(telemetry)} const [scope] = (await reader.collect()).resourceMetrics.scopeMetrics
    for (const { attributes, value } of scope.metrics[0].dataPoints)
      console.log(attributes.kind, value.count, value.buckets.boundaries[0])`)
  assert.equal(collected, 'acquired 1 0.001\nreleased 1 0.001\n')
})

test('redlock and Leasehold exclude each other under one prefix', async (t) => {
  const redlock = new Redlock([new Redis(redis, { keyPrefix: 'app:' })], { retryCount: 0 })
  t.after(() => redlock.quit())
  const lock = connect(redis, { prefix: 'app:' }).lock('job')
  await lock.run(() => assert.rejects(redlock.acquire(['job'], 60_000)))
  await redlock.acquire(['job'], 60_000)
  assert.equal(await lock.tryAcquire(), null)
})
