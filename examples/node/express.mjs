import express from 'express'
import { Busy } from 'leasehold'
import { deposit, locks, parseId, pool } from './accounts.ts'

const app = express()

// Without this, a proxy that keeps one connection busy would block the shutdown.
app.use((request, response, next) => {
  if (!server.listening) response.set('Connection', 'close')
  next()
})

app.post('/accounts/:id/deposit', async (request, response, next) => {
  const id = parseId(request.params.id) // the lock and the query must get the same value
  if (id === null) return response.status(400).json({ error: 'invalid id' })
  try {
    response.json({ balance: await deposit(id) })
  } catch (error) {
    if (error instanceof Busy) response.status(409).json({ error: 'busy' })
    else next(error)
  }
})

const server = app.listen(process.env.PORT ?? 3000)
process.once('SIGTERM', () =>
  server.close(async () => {
    const unfinished = await locks.drain('8s')
    if (unfinished.length > 0) process.exit(1)
    await pool.end()
  }),
)
