// Recognizes a result whose work would run after the release.

import { isPromise } from 'node:util/types'
import { tag } from './arguments'

/** @internal Whether `refuseUnfinished` has anything to look at. */
export function mayBeUnfinished(result: unknown): result is object {
  return typeof result === 'object' && result !== null
}

/** @internal Rejects if `result`, or an item of that array or set, is work that is still to come. */
export async function refuseUnfinished(result: unknown): Promise<void> {
  const items = Array.isArray(result) || result instanceof Set ? result : [result]
  let [kind, pending] = ['', 0]
  const settled = () => pending--
  for (const item of items) {
    if (!isPromise(item)) {
      kind ||= lazyKind(item)
      continue
    }
    pending++
    Promise.prototype.then.call(item, settled, settled)
  }
  await undefined // after the callbacks of the promises that have settled
  if (pending > 0) kind = 'pending promises'
  if (!kind) return
  throw new TypeError(
    `the work returned ${kind}, which would run after the release: await or consume the result ` +
      'inside the work, for example with Promise.all',
  )
}

function lazyKind(value: unknown): string {
  if (!mayBeUnfinished(value)) return ''
  if (hasMethod(value, 'subscribe') && hasMethod(value, 'pipe')) return 'an Observable'
  // A query of Prisma or Knex starts only when it is awaited.
  if (hasMethod(value, 'then')) return 'queries that nobody has awaited'
  if (tag(value).endsWith('Generator')) return 'a generator'
  // What is already in memory needs no waiting, and has no source for `return` to close.
  const hasSource =
    Symbol.asyncIterator in value || (Symbol.iterator in value && hasMethod(value, 'return'))
  return hasSource && hasMethod(value, 'next') ? 'a lazy iterator' : ''
}

/** If asked for a property that it lacks, a mock invents it, and a strict proxy throws. */
function hasMethod(value: object, name: string): boolean {
  return name in value && typeof Reflect.get(value, name) === 'function'
}
