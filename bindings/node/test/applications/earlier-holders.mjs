// How `lock.transaction` meets the open transaction of a holder that has lost its lock.

import assert from 'node:assert/strict'
import { until } from '../support.mjs'

/**
 * Takes `name` on the memory store `locks`, runs `work` in a transaction on `db`, and loses the
 * lock. The transaction stays open until the result is disposed of.
 */
export async function frozenHolder(locks, name, db, { work, ...options } = {}) {
  const [inside, gate] = [Promise.withResolvers(), Promise.withResolvers()]
  const call = locks.lock(name, options).transaction(db, async (tx) => {
    await work?.(tx)
    inside.resolve()
    await gate.promise
  })
  await Promise.race([inside.promise, call])
  await locks.simulateLoss(name)
  const resume = () => {
    gate.resolve()
    return assert.rejects(call, { name: 'Lost' })
  }
  return { resume, [Symbol.asyncDispose]: resume }
}

/** Resolves once a statement waits for a row. Fails if `call` settles first. */
export function untilBlocked({ dialect, rows }, call) {
  const waiting = {
    postgres: `SELECT count(*) AS "Value" FROM pg_stat_activity
      WHERE datname = current_database() AND wait_event_type = 'Lock'`,
    mysql: "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'",
  }[dialect]
  const blocked = until(async () => Number((await rows(waiting))[0].Value) > 0)
  return Promise.race([blocked, call.then(() => assert.fail('the call has not waited'))])
}
