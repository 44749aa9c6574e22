// `node bench.mjs URL SUBJECT SPAN_MS [MODE]`: as ../python/bench.py, for leasehold and redlock.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import Redis from 'ioredis'
import { connect } from 'leasehold'
import Redlock from 'redlock'

const [url, subject, span, mode = 'cycle'] = process.argv.slice(2)
const now = process.hrtime.bigint
const acquire = {
  leasehold() {
    const locks = connect(url)
    return (name) => locks.lock(name).acquire()
  },
  redlock() {
    const redlock = new Redlock([new Redis(url)])
    return (name) => redlock.acquire([name], 30_000)
  },
}[subject]()

async function hold(work = now, name = 'bench') {
  const guard = await acquire(name)
  const result = await work()
  await guard.release()
  return result
}

const samples = []
async function measure(step) {
  await step()
  for (const end = now() + BigInt(span) * 1_000_000n; now() < end; ) samples.push(await step())
}

await {
  async cycle() {
    for (let warmUp = 0; warmUp < 1000; warmUp++) await hold()
    await measure(async () => {
      const start = now()
      await hold()
      return now() - start
    })
  },
  async 'hand-off'() {
    const peer = fork(process.argv[1], [url, subject, span, 'waiter'])
    await measure(async () => {
      const acquired = once(peer, 'message')
      const released = await hold(async () => {
        peer.send('acquire')
        await sleep(20 + Math.random() * 200) // spans the baseline's polling interval
        return now()
      })
      return BigInt((await acquired)[0]) - released
    })
  },
  async waiter() {
    process.on('message', async () => process.send(`${await hold()}`))
    await once(process, 'disconnect')
  },
  async memory() {
    for (let tenth = 0; tenth < 10; tenth++) {
      for (let first = 0; first < span / 10; first += 50) {
        const names = Array.from({ length: 50 }, (_, it) => `bench/${tenth}/${first + it}`)
        await Promise.all(names.map((name) => hold(now, name)))
      }
      samples.push(process.resourceUsage().maxRSS)
    }
  },
}[mode]()
process.stdout.write(samples.map((it) => `${it}\n`).join(''), () => process.exit())
