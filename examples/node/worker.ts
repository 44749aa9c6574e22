import { type Job, UnrecoverableError, Worker } from 'bullmq'
import { Lost } from 'leasehold'
import { deposit, locks, parseId, pool } from './accounts.js'

// Add jobs with { attempts, backoff }, so that Busy sends them back to the queue.
async function handle(job: Job) {
  const id = parseId(job.data.id) // the producer may have passed on a string from a request
  if (id === null) throw new UnrecoverableError('invalid id')
  const name = `accounts/${id}`
  try {
    return await locks.lock(name).run((guard) => deposit(guard, id))
  } catch (error) {
    // The deposit was committed before the loss was reported, so a retry would repeat it.
    if (error instanceof Lost && error.lock === name && 'result' in error) return error.result
    throw error
  }
}

const connection = { url: process.env.REDIS_URL }
const worker = new Worker('deposits', handle, { connection, concurrency: 4, maxStalledCount: 0 })

process.once('SIGTERM', async () => {
  await worker.close() // waits for the running jobs
  await locks.close()
  await pool.end()
})
