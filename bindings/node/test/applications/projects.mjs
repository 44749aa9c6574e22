// Writes examples/node and the sample of docs/recipes-node.md into a folder, and runs tools there.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { dirname, resolve } from 'node:path'
import { exec, redis } from '../support.mjs'

export const frameworks = resolve('../../target/frameworks')
export const database = process.env.LEASEHOLD_TEST_DATABASE
export const env = {
  ...process.env,
  DATABASE_URL: database,
  LEASEHOLD_URL: redis,
  REDIS_URL: redis,
  NEXT_TELEMETRY_DISABLED: '1',
  CHECKPOINT_DISABLE: '1',
  // Prisma would download its migration engine, which `generate` does not need.
  PRISMA_SCHEMA_ENGINE_BINARY: '/bin/false',
  NODE_TEST_CONTEXT: undefined,
}
const page = fs.readFileSync('../../docs/recipes-node.md', 'utf8')
const samples = Object.fromEntries(
  Array.from(page.matchAll(/```[jt]s\n(\/\/ (\S+)\n.*?)```/gs), ([, text, name]) => [name, text]),
)

export function folder(t, parent) {
  const path = fs.mkdtempSync(`${parent}/project-`)
  t.after(() => fs.rmSync(path, { recursive: true, maxRetries: 5 }))
  return path
}

/** A project with these samples, the frameworks, and a copy of the package. */
export async function project(t, names, manifest = {}) {
  const cwd = folder(t, frameworks)
  await exec('cp', ['-al', `${frameworks}/node_modules`, cwd])
  for (const name of ['package.json', 'dist'])
    fs.cpSync(name, `${cwd}/node_modules/leasehold/${name}`, { recursive: true })
  fs.writeFileSync(`${cwd}/package.json`, JSON.stringify(manifest))
  for (const name of ['accounts.ts', ...names]) {
    fs.mkdirSync(dirname(`${cwd}/${name}`), { recursive: true })
    const text = samples[name] ?? fs.readFileSync(`../../examples/node/${name}`)
    fs.writeFileSync(`${cwd}/${name}`, text)
  }
  return cwd
}

export const tool = (cwd, path, args) =>
  exec(`node_modules/${path}`, args, { cwd, env, timeout: 600_000 }).catch((error) =>
    assert.fail(`${error.message}${error.stdout}`),
  )

// `.bin/tsc` may be that of either TypeScript.
export const tsc = (cwd, args) =>
  tool(cwd, 'typescript/bin/tsc', `--strict --skipLibCheck --target es2026 ${args}`.split(' '))
