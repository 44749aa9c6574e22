// `node sequences.mjs URL`: makes the calls of the test kit's random sequences, one JSON line each.

import { createInterface } from 'node:readline'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { connect } from 'leasehold'

const client = connect(process.argv[2], { connectTimeout: '30s', callTimeout: '30s' })
const [guards, acquisitions, jobs] = [new Map(), new Map(), new Map()]

function policy({ renew, span }) {
  return {
    never: { renew: false },
    at_most: { atMost: span },
    while_progress: { progressWithin: span },
  }[renew]
}

function granted(step, guard) {
  if (!guard) return 'declined'
  guards.set(step.lock, guard)
  const tokens = step.name.split(',').map((it) => guard.fencingTokens[it] ?? 0)
  return { granted: { tokens, ttl: guard.ttl } }
}

async function acquire(step, signal, reply) {
  const { name, kind, hold, wait } = step
  const options = { ttl: step.ttl, label: `${step.lock}`, ...policy(step) }
  if (kind.endsWith('job')) {
    // The work goes on until a later step releases its guard.
    const work = (guard) => {
      reply(granted(step, guard))
      return new Promise((resolve) => jobs.set(step.lock, resolve))
    }
    const job = client.oncePer(name, 2 * hold, { retryFailed: kind !== 'job', ...options })
    return (await job.run(work, { signal })) ?? 'declined'
  }
  if (wait) options.wait = wait
  const permit = { permits: step.limit, weight: step.weight }
  const type = { any: { any: true }, read: { shared: true }, permit }[kind]
  const lock =
    kind === 'leader'
      ? client.election(name).candidate(step.value, options)
      : client.lock(name.split(','), { atLeast: hold || undefined, ...type, ...options })
  return granted(step, await (wait ? lock.acquire({ signal }) : lock.tryAcquire({ signal })))
}

function snapshot(statuses) {
  const holder = ({ owner, kind, mode, fencingToken: token, remaining }) => {
    return { owner, kept: kind === 'kept', mode, token, remaining: Math.floor(remaining) }
  }
  return { status: { holders: statuses.flatMap((it) => it.holders).map(holder) } }
}

const leader = (it) => ({ leader: it && [it.term, it.value] })

async function call(step, signal, reply) {
  const { name, value, ttl, lock } = step
  const guard = guards.get(lock)
  const calls = {
    acquire: () => acquire(step, signal, reply),
    abort: () => acquisitions.get(lock).abort(),
    check: () => {
      const valid = Math.floor(guard.remaining)
      guard.check()
      return { valid }
    },
    extend: () => guard.extend(ttl),
    proclaim: () => guard.proclaim(value),
    progress: () => guard.progress(),
    into_lease: async () => ({ lease: await guard.intoLease().finally(() => guard.release()) }),
    release: () => guard.release().finally(jobs.get(lock)),
    adopt: async () => granted(step, await client.adopt(value, policy(step))),
    renew: async () => ({ lease: await client.renew(value, ttl) }),
    release_lease: () => client.release(value),
    force_release: async () => ({ answer: await client.forceRelease(name, value) }),
    inspect: async () => snapshot([await client.inspect(name)]),
    list: async () => snapshot(await client.list(name)),
    leader: async () => leader(await client.election(name).leader()),
    observe: async () => leader((await client.election(name).observe().next()).value),
    shutdown: () => client.close(),
  }
  return (await calls[step.call]()) ?? 'done'
}

async function serve([number, step]) {
  const controller = new AbortController()
  let hasReplied = false
  const reply = (result) => {
    if (!hasReplied) console.log(JSON.stringify([number, result]))
    hasReplied = true
  }
  if (step.call === 'acquire') acquisitions.set(step.lock, controller)
  call(step, controller.signal, reply).then(reply, (error) => {
    const { code, reason = '', message } = error
    reply(error === controller.signal.reason ? 'cancelled' : { failed: { code, reason, message } })
  })
  // Only acquisitions can be cancelled.
  if (step.call !== 'acquire' || !step.cancel) return
  for (let turn = 1; turn < step.cancel; turn++) await nextTurn()
  if (hasReplied) return
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, step.stall)
  controller.abort()
}

createInterface({ input: process.stdin }).on('line', (line) => serve(JSON.parse(line)))
