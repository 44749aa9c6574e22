// What the SQL fence and the Redis fence share.

import { kindOf, tag } from './arguments'
import { Invalid, Lost } from './errors'
import type { Guard } from './guard'

/** A later holder has claimed the resource, so this one must not write to it. */
export class Stale extends Lost {
  override name = 'Stale'
  override readonly code = 'lost'
  override readonly reason = 'taken'
  override readonly hint =
    'stop, and roll back any transaction: a later holder has acquired the lock'

  /** @internal */
  constructor(lock: string, fencingToken: number, seen: number) {
    const name = JSON.stringify(lock)
    super(`${name} has been claimed with fencing token ${seen}, and ${fencingToken} is older`)
    Object.assign(this, { lock, fencingToken, seen })
  }

  /** The token that was rejected. */
  declare readonly fencingToken: number
  /** The greatest token that the resource has seen. */
  declare readonly seen: number
}

export function isGuard(value: unknown): value is Guard {
  return typeof (value as Guard | undefined)?.fencingTokens === 'object'
}

export function tokensOf(guard: unknown): [string, number][] {
  const given = isGuard(guard) ? guard.fencingTokens : guard
  const tokens = tag(given) === 'Object' ? Object.entries(given as object) : []
  if (tokens.length === 0 || tokens.some(([, token]) => typeof token !== 'number')) {
    throw new TypeError(
      `expected a guard, or numbers by name such as { 'invoices/42': 34 }, not ${kindOf(guard)}`,
    )
  }
  for (const [, token] of tokens) {
    if (!Number.isInteger(token) || token < 1 || token > 2 ** 53)
      throw new Invalid(`${token} is not a fencing token: they range from 1 to 2^53`)
  }
  return tokens
}

/** Call it after the claim, because `Stale` says more than `Lost`. */
export function checkHeld(guard: unknown): void {
  if (isGuard(guard)) guard.check?.()
}

/** Names the option in the driver's error for a transaction that PostgreSQL found idle. */
export function explainIdleTimeout(error: unknown): void {
  const { message } = Object(error)
  if (typeof message !== 'string' || !message.endsWith('idle-in-transaction timeout')) return
  const hint = 'if a claim set this timeout, raise it with the option idleTimeout'
  Reflect.set(error as Error, 'message', `${message}; ${hint}`)
}

export function invalid(message: string, hint: string, options?: ErrorOptions): Invalid {
  return Object.assign(new Invalid(message, options), { hint })
}
