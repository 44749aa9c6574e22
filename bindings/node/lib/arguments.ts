// Checks arguments at run time, so that plain JavaScript never has one ignored.

import { Invalid } from './errors'
import type { Abortable } from './types'

export function text(value: unknown, what: string, hint?: string): string {
  if (typeof value === 'string') return value
  throw new TypeError(`${what} must be a string, not ${typeof value}${hint ? `: ${hint}` : ''}`)
}

/** Serializes options for the addon, which validates them. `extra` are the arguments after them. */
export function encode(options: object | undefined, extra: readonly never[] = []): string {
  const given = entries(options, extra)
  if (given.length === 0) return '{}'
  return JSON.stringify(Object.fromEntries(given.map(([key, value]) => [key, plain(key, value)])))
}

/** The signal among the options of one call. Throws its reason if it is already aborted. */
export function signalOf(
  options: Abortable | undefined,
  extra: readonly never[],
): AbortSignal | undefined {
  for (const [key] of entries(options, extra)) {
    if (key !== 'signal')
      throw new TypeError(`unknown option "${key}"; the only option here is signal`)
  }
  const signal = options?.signal ?? undefined
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw new TypeError('signal must be an AbortSignal')
  }
  if (signal?.aborted) throw signal.reason // jsdom has no throwIfAborted
  return signal
}

export function checkWork(work: unknown): void {
  if (typeof work !== 'function') throw new TypeError(`expected a function, not ${tag(work)}`)
}

export function tag(value: unknown): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}

export function kindOf(value: unknown): string {
  return (value as object | undefined)?.constructor?.name ?? tag(value)
}

export function entries(options: object | undefined, extra: readonly never[]): [string, unknown][] {
  if (extra.length > 0) throw new TypeError('too many arguments: the options come last')
  if (options === undefined) return []
  if (tag(options) !== 'Object')
    throw new TypeError(`expected an options object, not ${tag(options)}`)
  const keys = new Set(Object.keys(options))
  // Inherited defaults and a class's getters count, but not its methods or those of `Object`.
  const parent = Object.getPrototypeOf
  for (let it = parent(options); it && parent(it); it = parent(it)) {
    for (const key of Object.getOwnPropertyNames(it)) {
      if (typeof Reflect.get(options, key) !== 'function') keys.add(key)
    }
  }
  return Array.from(keys, (key) => [key, Reflect.get(options, key)])
}

/** Replaces what JSON would drop or turn into `null` with a value that the addon refuses. */
function plain(key: string, value: unknown): unknown {
  if (value === Infinity) return 1e308 // which only `wait` accepts
  if (typeof value === 'number') return Number.isFinite(value) ? value : -1
  if (typeof value === 'string' || typeof value === 'boolean') return value
  if (tag(value) === 'Temporal.Duration') return milliseconds(key, value as Temporal.Duration)
  return value === undefined || value === null ? null : {}
}

function milliseconds(key: string, duration: Temporal.Duration): number {
  if (duration.years || duration.months)
    throw new Invalid(`${key} has months or years, whose length varies: use days`)
  // Weeks need a date. One without a time zone gives every day 24 hours.
  return duration.total({ unit: 'milliseconds', relativeTo: '2000-01-01' })
}
