// `node bench.mjs URL SUBJECT MODE AMOUNT CALLERS`: as ../python/bench.py. The mode `cycle` calls
// acquire and release; `scoped` passes a function to `run` or `using`, which watch for a loss.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redlock as Sesame } from '@sesamecare-oss/redlock'
import Redis from 'ioredis'
import { connect } from 'leasehold'
import { Mutex } from 'redis-semaphore'
import Redlock from 'redlock'

const TTL = 30_000
/** Long enough for the JIT compiler. */
const WARM_UP = 700

const [url, subject, mode, amount, callers] = process.argv.slice(2)
const now = process.hrtime.bigint

function redlock(Class) {
  const locks = new Class([new Redis(url)])
  return {
    acquire: (name) => locks.acquire([name], TTL),
    scoped: (name, work) => locks.using([name], TTL, work),
  }
}

const { acquire, scoped = hold } = {
  Leasehold() {
    const locks = connect(url)
    return {
      acquire: (name) => locks.lock(name).acquire(),
      scoped: (name, work) => locks.lock(name).run(work),
    }
  },
  redlock: () => redlock(Redlock),
  '@sesamecare-oss/redlock': () => redlock(Sesame),
  'redis-semaphore'() {
    const redis = new Redis(url)
    return {
      async acquire(name) {
        const mutex = new Mutex(redis, name, { lockTimeout: TTL })
        await mutex.acquire()
        return mutex
      },
    }
  },
}[subject]()

async function hold(name, work) {
  const guard = await acquire(name)
  const result = await work()
  await guard.release()
  return result
}

async function work() {}

function concurrently(task) {
  return Promise.all(Array.from({ length: Number(callers) }, (_, it) => task(`bench-${it}`)))
}

async function measure(step) {
  const run = async (span) => {
    const [samples, began] = [[], now()]
    const end = began + BigInt(span) * 1_000_000n
    await concurrently(async (name) => {
      while (now() < end) samples.push(await step(name))
    })
    return [...samples, now() - began]
  }
  await run(WARM_UP)
  return run(amount)
}

function cycles(cycle) {
  return measure(async (name) => {
    const start = now()
    await cycle(name, work)
    return now() - start
  })
}

const results = await {
  cycle: () => cycles(hold),
  scoped: () => cycles(scoped),
  'hand-off'() {
    const peer = fork(process.argv[1], [url, subject, 'waiter', amount, callers])
    return measure(async () => {
      const acquired = once(peer, 'message')
      const released = await hold('bench', async () => {
        peer.send('acquire')
        await sleep(20 + Math.random() * 200) // spans the baseline's polling interval
        return now()
      })
      return BigInt((await acquired)[0]) - released
    })
  },
  async waiter() {
    process.on('message', async () => process.send(`${await hold('bench', now)}`))
    await once(process, 'disconnect')
    return []
  },
  async memory() {
    const sizes = []
    for (let tenth = 1, next = 0; tenth <= 10; tenth++) {
      await concurrently(async () => {
        while (next < (amount * tenth) / 10) await scoped(`bench/${next++}`, work)
      })
      // Not maxRSS: it survives exec, and so is at least the parent's RSS.
      sizes.push(readFileSync('/proc/self/status', 'utf8').match(/VmHWM:\s+(\d+)/)[1])
    }
    return sizes
  },
}[mode]()
process.stdout.write(results.map((it) => `${it}\n`).join(''), () => process.exit())
