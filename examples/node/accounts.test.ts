import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { type Client, Lost } from 'leasehold'
import { memoryStore } from 'leasehold/testing'
import { locks } from './accounts.js'

let store: Client
beforeEach(() => {
  store = memoryStore()
})
afterEach(() => store.close())

const report = locks.oncePer('daily-report', '24h')
const sendReport = () => report.run(() => 'sent')

test('the report is sent once per period', async () => {
  assert.deepEqual([await sendReport(), await sendReport()], ['sent', null])
  await store.simulateLoss('daily-report') // starts the next period
  assert.equal(await sendReport(), 'sent')
})

test('each test has an empty store', async () => {
  assert.equal(await sendReport(), 'sent')
})

test('a lost lock is reported', async () => {
  await assert.rejects(locks.lock('accounts/7').run(() => store.simulateLoss('accounts/7')), Lost)
})
