// The `prepare` script of an install from a git URL or a path. One Cargo run builds the addon and
// the CLI. Both go into `dist`, with the compiled TypeScript.

import { spawnSync } from 'node:child_process'
import * as fs from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const OPTIONAL_STORES = ['bucket', 'etcd', 'kubernetes', 'mysql', 'postgres', 'zookeeper']
const BUILT_IN_STORES = ['file', 'memory', 'redis', 'redlock']

const require = createRequire(import.meta.url)
const folder = join(import.meta.dirname, '..')
const workspace = join(folder, '../..')
const isWindows = process.platform === 'win32'

const stores = chooseStores()
checkToolchain()
compileTypeScript()
compileRust(require('../dist/platform.js').platform)

/** @returns {string[]} */
function chooseStores() {
  const wanted = process.env.LEASEHOLD_STORES?.match(/[^,\s]+/g) ?? OPTIONAL_STORES
  const known = [...OPTIONAL_STORES, ...BUILT_IN_STORES].sort()
  const unknown = wanted.find((it) => !known.includes(it))
  if (unknown) fail(`LEASEHOLD_STORES has "${unknown}", but takes ${known.join(', ')}`)
  return OPTIONAL_STORES.filter((it) => wanted.includes(it))
}

/** @returns {void} */
function checkToolchain() {
  const manifest = fs.readFileSync(join(workspace, 'Cargo.toml'), 'utf8')
  const needed = Number(/rust-version = "1\.(\d+)/.exec(manifest)?.[1])
  const version = spawnSync('cargo', ['--version'], { cwd: workspace }).stdout
  const remedies = []
  if (Number(/cargo 1\.(\d+)/.exec(`${version}`)?.[1] ?? 0) < needed)
    remedies.push('install Rust from https://rustup.rs, or run `rustup update stable`')
  if (!isWindows && !process.env.CC && spawnSync('cc', ['--version']).error)
    remedies.push('install a C compiler (Debian: build-essential; macOS: xcode-select --install)')
  if (remedies.length > 0)
    fail(`building from source needs Rust 1.${needed} and a C compiler: ${remedies.join('; ')}`)
}

/**
 * It fetches the compiler itself, because an install from a path gets no development dependencies.
 * @returns {void}
 */
function compileTypeScript() {
  const tools = fs.mkdtempSync(join(tmpdir(), 'leasehold-build-'))
  process.on('exit', () => fs.rmSync(tools, { recursive: true, force: true }))
  const { typescript, '@types/node': types } = require('../package.json').devDependencies
  const manifest = { dependencies: { typescript, '@types/node': types } }
  fs.writeFileSync(join(tools, 'package.json'), JSON.stringify(manifest))
  // The options undo what the outer install passes down in its environment.
  const options = [
    '--prefix=.',
    '--global=false',
    '--include=optional',
    '--package-lock-only=false',
  ]
  run(tools, 'npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', ...options])
  const [tsc, typeRoots] = ['typescript/bin/tsc', '@types'].map((it) =>
    join(tools, 'node_modules', it),
  )
  run(folder, process.execPath, [tsc, '--typeRoots', typeRoots])
}

/** @param {string} platform */
function compileRust(platform) {
  const args = ['build', '--locked', '--profile=source', '--no-default-features']
  args.push(
    '--package=leasehold-node',
    ...stores.map((it) => `--features=leasehold-bindings/${it}`),
  )
  if (!isWindows) {
    args.push('--package=leasehold-cli')
    args.push(...[...stores, 'serve'].map((it) => `--features=leasehold-cli/${it}`))
  }
  // Otherwise Cargo refuses to build a shared library.
  if (platform.endsWith('-musl'))
    args.push("--config=build.rustflags=['-Ctarget-feature=-crt-static']")
  /** @type {Record<string, string>} */
  const names = { cdylib: `leasehold.${platform}.node`, bin: 'leasehold' }
  const output = run(workspace, 'cargo', [...args, '--message-format=json-render-diagnostics'])
  for (const line of output.trim().split('\n')) {
    const { reason, target, filenames } = JSON.parse(line)
    const name = reason === 'compiler-artifact' && names[target.kind[0]]
    if (!name || !target.name.startsWith('leasehold')) continue
    // A running process may have the old file mapped.
    fs.rmSync(join(folder, 'dist', name), { force: true })
    fs.copyFileSync(filenames[0], join(folder, 'dist', name))
  }
}

/** @type {(cwd: string, program: string, args: string[]) => string} */
function run(cwd, program, args) {
  const shell = isWindows && program === 'npm'
  // Node.js warns about separate arguments for a shell. Those of npm need no quotes.
  const [command, ...rest] = shell ? [[program, ...args].join(' ')] : [program, ...args]
  const { status, error, stdout } = spawnSync(command, rest, {
    cwd,
    shell,
    stdio: ['ignore', 'pipe', 'inherit'],
    maxBuffer: 2 ** 28,
  })
  if (status !== 0)
    fail(`${program} failed: ${error?.message ?? (program === 'cargo' ? 'see above' : stdout)}`)
  return stdout.toString()
}

/** @type {(message: string) => never} */
function fail(message) {
  console.error(`leasehold: ${message}`)
  process.exit(1)
}
