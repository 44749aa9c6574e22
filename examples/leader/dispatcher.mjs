// Works in batches for as long as it leads. You supply processBatch.
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, Lost, Unavailable } from 'leasehold'

const locks = connect('redis://127.0.0.1:6379')
const candidate = locks.election('dispatcher').candidate(hostname())
const shutdown = new AbortController()
const { signal } = shutdown
process.once('SIGTERM', () => shutdown.abort())

async function lead(guard) {
  while (!signal.aborted) {
    guard.check()
    await processBatch(guard)
  }
}

while (!signal.aborted) {
  try {
    await candidate.run(lead, { signal })
  } catch (error) {
    if (error === signal.reason) break
    if (!(error instanceof Lost || error instanceof Unavailable)) throw error
    console.log(`not leading: ${error.message}`)
    await sleep(1000)
  }
}
