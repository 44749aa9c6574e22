// Awaits native calls, forwards the library's logs, and releases locks at exit.

import { translated } from './errors'
import { type Call, load } from './native'

const pending = new Map<number, () => void>()
let lastKey = 0

/** @internal */
export const host = new (load().Host)((key) => pending.get(key)?.())

process.once('exit', () => host.close())

const keepAlive = setInterval(() => {}, 2 ** 30).unref()
let active = 0

/** Keeps the process alive until the matching `unref`. */
export function ref(): void {
  if (active++ === 0) keepAlive.ref()
}

export function unref(): void {
  if (--active === 0) keepAlive.unref()
}

/** @internal Awaits a call, or cancels it when `signal` aborts. */
export async function settle<T>(
  call: Call<T>,
  signal?: AbortSignal,
  keepsAlive = true,
): Promise<T> {
  do lastKey = (lastKey + 1) % 2 ** 30
  while (pending.has(lastKey))
  const key = lastKey
  const wake = () => pending.get(key)?.()
  signal?.addEventListener('abort', wake)
  if (keepsAlive) ref()
  try {
    while (!signal?.aborted) {
      const result = translated(() => call.poll(host, key))
      if (result !== undefined) return result
      await new Promise<void>((resolve) => pending.set(key, resolve))
    }
    call.cancel()
    throw signal.reason
  } finally {
    pending.delete(key)
    signal?.removeEventListener('abort', wake)
    if (keepsAlive) unref()
  }
}

export interface LogRecord {
  level: 'warn' | 'error'
  message: string
}

export function warn(message: string): void {
  process.emitWarning(message, 'LeaseholdWarning')
}

let logger = (record: LogRecord) => warn(record.message)
let isLogging = false

/** Sends the library's warnings to `log` instead of `process.emitWarning`. */
export function setLogger(log: (record: LogRecord) => void): void {
  if (typeof log !== 'function') throw new TypeError('the logger must be a function')
  logger = log
}

export async function forwardLogs(): Promise<void> {
  if (isLogging) return
  isLogging = true
  for (const feed = host.logs(); ; ) {
    const record: LogRecord = JSON.parse(await settle(feed.read(), undefined, false))
    try {
      await logger(record)
    } catch (error) {
      warn(`${record.message} (the logger failed: ${error})`)
    }
  }
}
