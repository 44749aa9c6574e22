import { type Job, UnrecoverableError, Worker } from 'bullmq'
import { deposit, locks, parseId, pool } from './accounts.js'

// Add jobs with { attempts, backoff }, so that Busy or Lost sends them back to the queue.
async function handle(job: Job) {
  const id = parseId(job.data.id) // the producer may have passed on a string from a request
  if (id === null) throw new UnrecoverableError('invalid id')
  return deposit(id)
}

const connection = { url: process.env.REDIS_URL }
const worker = new Worker('deposits', handle, { connection, concurrency: 4, maxStalledCount: 0 })

process.once('SIGTERM', async () => {
  await worker.close() // waits for the running jobs
  await locks.close()
  await pool.end()
})
