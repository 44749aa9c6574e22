// Ctrl-C ends Node.js without its exit handlers, so a job's record would show a crash.

import { dispatcher } from './dispatcher'

let runs = 0

/** Does what Node.js would, after the records are written. */
function interrupt(): void {
  // The application handles the signal. It has not been called yet, and does not see this listener.
  // Process 1 of a container ignores a signal that nobody handles, so its work goes on too.
  if (process.listenerCount('SIGINT') > 0 || process.pid === 1) {
    queueMicrotask(listen)
    return
  }
  dispatcher.host.close()
  process.kill(process.pid, 'SIGINT')
  // The locks are released, so no work may go on if the signal is blocked or intercepted.
  process.exit(130)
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
