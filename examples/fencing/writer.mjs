import { once } from 'node:events'
import { DatabaseSync } from 'node:sqlite'
import { connect } from 'leasehold'
import { claim, Stale } from 'leasehold/fence'

const db = new DatabaseSync('demo.db', { timeout: 5000 })
const query = (sql, values = []) => db.prepare(sql).all(...values)
const locks = connect() // reads LEASEHOLD_URL
try {
  await locks.lock('reports', { ttl: '5s' }).run(async (guard) => {
    console.log(`process ${process.pid} holds token ${guard.fencingToken}; press Enter to write`)
    await once(process.stdin, 'data')
    process.stdin.pause()
    db.exec('BEGIN IMMEDIATE')
    await claim({ dialect: 'sqlite', query }, guard)
    query('INSERT INTO reports VALUES (?)', [guard.fencingToken])
    db.exec('COMMIT')
    console.log('written')
  })
} catch (error) {
  if (!(error instanceof Stale)) throw error
  db.exec('ROLLBACK')
  console.log('rejected:', error.message)
}
