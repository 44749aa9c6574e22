// Ctrl-C ends Node.js without its exit handlers, so a job's record would show a crash.

import { dispatcher } from './dispatcher'

let runs = 0

/** Does what Node.js would, after the records are written. */
function interrupt(): void {
  // The application handles the signal. It has not been called yet, and does not see this listener.
  if (process.listenerCount('SIGINT') > 0) {
    queueMicrotask(listen)
    return
  }
  dispatcher.host.close()
  process.kill(process.pid, 'SIGINT')
}

function listen(): void {
  process.off('SIGINT', interrupt)
  if (runs > 0) process.prependOnceListener('SIGINT', interrupt)
}

/** @internal Calls `run`, during which Ctrl-C records running jobs as terminated. */
export async function recordingInterrupts<T>(run: () => Promise<T>): Promise<T> {
  if (runs++ === 0) listen()
  try {
    return await run()
  } finally {
    if (--runs === 0) listen()
  }
}
