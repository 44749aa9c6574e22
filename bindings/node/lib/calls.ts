// Awaits native calls.

import { dispatcher } from './dispatcher'
import { toError } from './errors'
import type { Call, Completion } from './native'

/** @internal Awaits a call, or cancels it when `signal` aborts. */
export async function settle<T>(
  call: Call<T>,
  signal?: AbortSignal,
  keepsAlive = true,
): Promise<T> {
  const { callbacks } = dispatcher
  const stopListening = signal && onAbort(signal, () => callbacks.get(call)?.([call]))
  if (keepsAlive) dispatcher.ref()
  const completion = signal?.aborted
    ? undefined
    : await new Promise<Completion>((resolve) => callbacks.set(call, resolve))
  callbacks.delete(call)
  stopListening?.()
  if (keepsAlive) dispatcher.unref()
  cancelIfAborted(call, signal)
  if (completion?.[2]) throw toError(completion[2])
  return completion?.[1] as T
}

/** @internal Throws the reason of an aborted `signal`, and releases what the call has acquired. */
export function cancelIfAborted(call: Call<unknown>, signal?: AbortSignal): void {
  if (!signal?.aborted) return
  dispatcher.host.remove(call)
  throw signal.reason
}

const listeners = new WeakMap<AbortSignal, { all: Set<() => void>; notify: () => void }>()

/**
 * Calls `listener` on abort, until the returned function is called. All calls on a signal share
 * one event listener, because Node.js warns about more than ten.
 */
export function onAbort(signal: AbortSignal, listener: () => void): () => void {
  const { all, notify } = listeners.getOrInsertComputed(signal, () => {
    const all = new Set<() => void>()
    const notify = () => {
      for (const it of all) it()
    }
    return { all, notify }
  })
  if (all.size === 0) signal.addEventListener('abort', notify)
  all.add(listener)
  return () => {
    all.delete(listener)
    if (all.size === 0) signal.removeEventListener('abort', notify)
  }
}
