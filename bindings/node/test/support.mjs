// Shared by the tests, which bindings/common/tests/packages.rs runs on its own Redis server.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test as nodeTest } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connect, setLogger } from 'leasehold'

export const redis = process.env.LEASEHOLD_TEST_URL
assert(redis, 'LEASEHOLD_TEST_URL is not set')

export const windows = process.platform === 'win32'

/** The options of a test that needs signals, Unix sockets, `file:` or the CLI. */
export const unixOnly = { skip: windows }

export const logs = []
setLogger((record) => logs.push(record))

export const exec = (program, args, options) =>
  promisify(execFile)(program, args, { timeout: 60_000, killSignal: 'SIGKILL', ...options })

export const cli = (...args) =>
  exec(process.env.LEASEHOLD_CLI ?? '../../target/debug/leasehold', args)

export const isFree = async (locks, name = 'job') =>
  (await locks.inspect(name)).holders.length === 0

export async function until(condition, timeout = 30_000) {
  for (const end = Date.now() + timeout; !(await condition()); await sleep(5))
    assert(Date.now() < end, 'timed out')
}

/** A `test` whose body gets a client, and a way to wrap code for another process with the same. */
export const testOn =
  (url) =>
  (name, settings, body = settings) =>
    nodeTest(name, { timeout: 90_000, skip: settings.skip }, (t) => {
      const options = { prefix: name, ttl: '10m' }
      const locks = connect(url, options)
      t.after(() => locks.close())
      const script = (code) => `
      const { connect, setLogger } = require(process.cwd())
      setLogger(() => {})
      const locks = connect('${url}', ${JSON.stringify(options)})
      void (async () => { ${code} })()`
      return body(locks, script)
    })
