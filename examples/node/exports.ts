// It needs the table exports (id text PRIMARY KEY, balance integer).
import { randomUUID } from 'node:crypto'
import { type Job, type Queue, UnrecoverableError } from 'bullmq'
import { locks, parseId, pool } from './accounts.js'

async function markQueued(id: number) {
  const guard = await locks.lock(`queued/exports/${id}`, { ttl: '10m', label: 'queue marker' }).tryAcquire()
  return guard?.intoLease()
}

const unmark = (marker: string) => locks.release(marker).catch(() => {}) // it is gone, or will expire

// The retries must outlast the TTL of a killed worker's lock.
const retries = { attempts: 10, backoff: { type: 'exponential', delay: 1000 } }

export async function requestExport(queue: Queue, account: unknown) {
  const id = parseId(account)
  if (id === null) throw new TypeError('invalid id')
  const marker = await markQueued(id)
  let job: Job | null = null
  try {
    if (marker && (await locks.inspect(`exports/${id}`)).holders.length === 0)
      job = await queue.add('export', { id, marker }, { ...retries, jobId: randomUUID() })
    return job // null if one is queued or running
  } finally {
    if (marker && !job) await unmark(marker)
  }
}

// Pass it to a Worker as in worker.ts, but without maxStalledCount: 0.
export async function handleExport(job: Job) {
  const { id, marker } = job.data
  try {
    await locks.lock(`exports/${id}`).transaction(pool, async (db) => {
      await unmark(marker)
      if ((await db.query('SELECT 1 FROM exports WHERE id = $1', [job.id])).rowCount) return
      await db.query('INSERT INTO exports SELECT $1, balance FROM accounts WHERE id = $2', [job.id, id])
    })
  } catch (error) {
    const isLast = error instanceof UnrecoverableError || job.attemptsMade + 1 >= (job.opts.attempts ?? 1)
    if (isLast) await unmark(marker)
    else await job.updateData({ id, marker: (await markQueued(id).catch(() => null)) ?? marker })
    throw error
  }
}
