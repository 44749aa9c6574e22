// Makes Redis reject the commands of a stale holder. It imports no client: it recognizes them by
// shape.

import { createHash, randomBytes } from 'node:crypto'
import { isUint8Array } from 'node:util/types'
import { kindOf } from './arguments'
import { checkHeld, invalid, Stale, tokensOf } from './claims'
import { dispatcher } from './dispatcher'
import type { Guard } from './guard'

/** A client of ioredis or node-redis, without a `keyPrefix`. */
type RedisClient = { evalsha: CallableFunction } | { evalSha: CallableFunction }

/** A command's name and arguments, such as `['HSET', 'invoices/42', 'total', 250]`. */
export type RedisCommand = readonly (string | number | bigint | Uint8Array)[]

/** A claimed resource in Redis. It needs no release. */
export interface RedisClaim {
  /**
   * Checks the token and runs the commands in one atomic step. Resolves to one reply per command.
   *
   * Rejects with `Stale` if a later holder has claimed the resource. If a command fails, it rejects
   * with the client's error, and the commands before it are not undone. If the client resends the
   * call, it gets the first replies, and nothing runs twice.
   */
  run(...commands: RedisCommand[]): Promise<unknown[]>
  /** As `run`, but every string in the replies is a `Buffer`. */
  runBuffer(...commands: RedisCommand[]): Promise<unknown[]>
}

/**
 * Records the guard's fencing token in Redis, which then rejects earlier holders. Call it before
 * the first read, and write through the claim.
 *
 * Rejects with `Stale` if a later holder has claimed the resource, with `Lost` if the guard no longer
 * holds its lock, and with `Invalid` if the client has a `keyPrefix` or the resource's name has braces.
 *
 * @param guard A guard with one name, or one resource and its token: `{ 'invoices/42': 34 }`.
 */
export async function claimRedis(
  client: RedisClient,
  guard: Guard | Readonly<Record<string, number>>,
  ...extra: never[]
): Promise<RedisClaim> {
  if (extra.length > 0) throw new TypeError("too many arguments: pass commands to the claim's run")
  checkClient(client)
  const [resource, token] = resourceOf(guard)
  // The second key never exists, which makes a cluster refuse a slot that is moving.
  const keys = [`fence:{${resource}}`, `fence:{${resource}}:{moving}`]
  const run = async (commands: RedisCommand[], isBinary: boolean): Promise<unknown[]> => {
    const words = commands.flatMap(encode)
    const caller = idleCallers.pop() ?? { id: randomBytes(16).toString('hex'), calls: 0 }
    const args = [String(token), 'ONCE', caller.id, String(++caller.calls), ...words]
    const free = () => idleCallers.push(caller)
    const reply = await admit(client, { keys, args, isBinary }).finally(free)
    const [verdict, value] = Array.isArray(reply) && reply.length === 2 ? reply : []
    // A client can be configured to return integers as strings.
    if (String(verdict) === '1' && Array.isArray(value) && value.length === commands.length)
      return value
    const seen = Number(String(value))
    if (String(verdict) === '0' && seen > token) throw new Stale(resource, token, seen)
    throw invalid(
      "the client did not return the fence's reply, so the outcome is unknown",
      'pass a client that returns promises and is not inside MULTI',
    )
  }
  await run([], false).catch((error: unknown) => {
    // A claim has no commands, so it is safe to repeat.
    if (!refusesSecondKey(error)) throw error
    keys.pop()
    return run([], false)
  })
  checkHeld(guard)
  return {
    run: (...commands) => run(commands, false),
    runBuffer: (...commands) => run(commands, true),
  }
}

// biome-ignore lint/suspicious/noExplicitAny: the clients are not dependencies
type Driver = any

interface ScriptCall {
  /** The mark comes first. */
  keys: string[]
  args: (string | Buffer)[]
  isBinary: boolean
}

/** Lua in Redis unpacks fewer than 8000 values. */
const MAX_WORDS = 7900

/** node-redis names a type by its first byte in RESP: `$` and `+` are the strings. */
const STRINGS_AS_BUFFERS = { 36: Buffer, 43: Buffer }

/**
 * The script recognizes a resent call by its caller and number. Redis keeps the last reply of each
 * caller, so those without a call under way are reused.
 */
const idleCallers: { id: string; calls: number }[] = []

const ADMIT = dispatcher.host.redisScript()
let sha: string | undefined

async function admit(client: Driver, call: ScriptCall): Promise<unknown> {
  sha ??= createHash('sha1').update(ADMIT).digest('hex')
  try {
    return await send(client, 'EVALSHA', sha, call).catch((error: unknown) => {
      // After any other error, the commands may have run.
      if (!startsWith(error, 'NOSCRIPT')) throw error
      return send(client, 'EVAL', ADMIT, call)
    })
  } catch (cause) {
    if (startsWith(cause, 'FENCE KEYS[1]')) {
      throw invalid(
        'the client has a keyPrefix, which would not apply to the keys of fenced commands',
        'create a second client without that option; use full key names in the commands, and ' +
          "the data's full key as the resource: " +
          "{ 'app:invoices/42': guard.fencingToken }",
        { cause },
      )
    }
    if (!startsWith(cause, 'FENCE ')) throw cause
    const hint = 'check whether another program uses that key'
    throw invalid(`the key ${call.keys[0]} does not hold a fencing token`, hint, { cause })
  }
}

async function send(
  client: Driver,
  command: 'EVAL' | 'EVALSHA',
  script: string,
  { keys, args, isBinary }: ScriptCall,
): Promise<unknown> {
  const isIoredis = typeof client.evalshaBuffer === 'function'
  const method = command.toLowerCase() + (isBinary ? 'Buffer' : '')
  if (isIoredis) return client[method](script, keys.length, ...keys, args)
  const options = { keys, arguments: args }
  // The cluster of node-redis 4 sends its own EVAL to a random node, also after a redirection.
  const needsRoute = client.getSlotMaster && !client.withTypeMapping
  if (!isBinary && !needsRoute) return client[command](script, options)
  if (client.withTypeMapping)
    return client.withTypeMapping(STRINGS_AS_BUFFERS)[command](script, options)
  // The route is the key, and whether the command only reads.
  const route = needsRoute ? [keys[0], false] : []
  const words = [command, script, String(keys.length), ...keys, ...args]
  return client.sendCommand(...route, words, { returnBuffers: isBinary })
}

function checkClient(client: Driver): void {
  if (client?.isPipeline || client?.execAsPipeline) {
    throw new TypeError(
      "expected a Redis client, not a pipeline or a MULTI: pass the client, and give the commands to the claim's run",
    )
  }
  if (typeof (client?.evalshaBuffer ?? client?.EVALSHA) !== 'function')
    throw new TypeError(`expected a client of ioredis or node-redis, not ${kindOf(client)}`)
}

function resourceOf(guard: unknown): [string, number] {
  const tokens = tokensOf(guard)
  if (tokens.length > 1) {
    throw invalid(
      `a claim in Redis covers one resource, not ${tokens.length}`,
      'claim each one with { [name]: guard.fencingTokens[name] }',
    )
  }
  const [resource, token] = tokens[0]
  if (!/^[^{}]+$/.test(resource)) {
    throw invalid(
      `the resource ${JSON.stringify(resource)} is empty or has braces`,
      'pass { [resource]: guard.fencingToken } with a name that only this lock uses; in a ' +
        "cluster, that must be the data's hash tag",
    )
  }
  return [resource, token]
}

/** Refuses what would fail only after earlier commands have run, or would shift the arguments. */
function encode(command: unknown): (string | Buffer)[] {
  if (!Array.isArray(command) || command.length === 0)
    throw new TypeError("each command must be a non-empty array, as in run(['GET', 'key'])")
  if (command.length > MAX_WORDS) {
    throw invalid(
      `a command has ${command.length} arguments; the limit is ${MAX_WORDS}`,
      'split it into several in the same call',
    )
  }
  return [String(command.length), ...Array.from(command, encodeWord)]
}

function encodeWord(word: unknown): string | Buffer {
  if (isUint8Array(word)) return Buffer.from(word.buffer, word.byteOffset, word.byteLength)
  if (['string', 'number', 'bigint'].includes(typeof word)) return String(word)
  const hint = Array.isArray(word) ? ': spread it, as in run(...commands)' : ''
  throw new TypeError(`a command takes strings, numbers and buffers, not ${kindOf(word)}${hint}`)
}

/**
 * The ACL may name only the mark, and Redis Enterprise may hash the two keys to different slots.
 * The code of that error is `CROSSSLOT` or `ERR`, so its text is compared.
 */
function refusesSecondKey(error: unknown): boolean {
  return startsWith(error, 'NOPERM') || String(error).includes('hash to the same slot')
}

function startsWith(error: unknown, code: string): boolean {
  return String((error as Error | undefined)?.message).startsWith(code)
}
