// `node bench-width.mjs URL CALL SIZE`: the worker that benches/src/width/worker.rs describes.

import { createInterface } from 'node:readline'
import { connect } from 'leasehold'
import { claimRedis } from 'leasehold/fence'

const NAME = 'orders'
const OTHERS = 'users/'
const PERMITS = 1_000_000

const [url, call, size] = process.argv.slice(2)
const locks = connect(url, { wait: '60s' })
const own = Array.from({ length: Number(size) }, (_, number) => `own/${number}`)
// Only where it is needed, so that it adds no memory to the other calls.
const data = call === 'fence' ? new (await import('ioredis')).default(url) : null

const cycle = (names, options) => locks.lock(names, options).run(() => [names].flat().length)
const atOnce = async (names) => (await Promise.all(names.map((name) => cycle(name)))).length

const calls = {
  mutex: () => cycle(NAME),
  read: () => cycle(NAME, { shared: true }),
  permit: () => cycle(NAME, { permits: PERMITS }),
  try: async () => (await locks.lock(NAME).tryAcquire()) === null,
  pair: () => cycle(own.slice(0, 2)),
  multi: () => cycle(own),
  elect() {
    const election = locks.election(NAME)
    return election.candidate('here').run(async () => (await election.leader()) !== null)
  },
  async 'hand-over'() {
    const lease = await (await locks.lock(NAME).acquire()).intoLease()
    return (await locks.adopt(lease)).run(() => 1)
  },
  fence: () =>
    locks.lock(NAME).run(async (guard) => {
      const claim = await claimRedis(data, guard)
      return (await claim.run(['SET', NAME, 1])).length
    }),
  queue: () => atOnce(own.map(() => NAME)),
  spread: () => atOnce(own),
  async inspect() {
    const { holders, waiting } = await locks.inspect(NAME)
    return 1 + holders.length + waiting
  },
  list: async () => (await locks.list(OTHERS)).length,
  job: () => locks.oncePer(NAME, '24h', { record: true }).runNow(() => 1),
  health: () => locks.isJobHealthy(`${OTHERS}0`),
  jobs: async () => (await locks.jobs(OTHERS)).length,
}

for await (const _ of createInterface({ input: process.stdin })) {
  process.stdout.write(`${Number(await calls[call]())}\n`)
}
data?.disconnect()
