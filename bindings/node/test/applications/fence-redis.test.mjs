// `claimRedis` with each client, on a standalone server and on a cluster.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import Redis from 'ioredis'
import Redis5 from 'ioredis-5'
import { connect, Invalid } from 'leasehold'
import { claimRedis, claim as claimSql, Stale } from 'leasehold/fence'
import nodeRedis from 'redis'
import nodeRedis4 from 'redis-4'
import { exec, redis as url } from '../support.mjs'

const seed = process.env.LEASEHOLD_TEST_CLUSTER
const rootNodes = [{ url: seed }]
const locks = connect('memory:')
const server = new Redis(url)
const cluster = new Redis.Cluster([seed])
await cluster.ping()
after(() => {
  server.disconnect()
  cluster.disconnect()
})

const clients = {
  ioredis: (options) => new Redis(url, options),
  'ioredis with options': () => new Redis(url, { stringNumbers: true, enableAutoPipelining: true }),
  'ioredis cluster': (options) => new Redis.Cluster([seed], options),
  'ioredis 5': () => new Redis5(url),
  'ioredis 5 cluster': () => new Redis5.Cluster([seed]),
  'node-redis': (options) => nodeRedis.createClient({ url, ...options }),
  'node-redis pool': (options) => nodeRedis.createClientPool({ url, ...options }),
  'node-redis cluster': (options) => nodeRedis.createCluster({ rootNodes, ...options }),
  'node-redis 4': () => nodeRedis4.createClient({ url }),
  'node-redis 4 cluster': () => nodeRedis4.createCluster({ rootNodes }),
}

async function open(t, kind, options) {
  const client = clients[kind](options)
  if (kind.startsWith('node-redis')) await client.connect()
  t.after(() => (client.destroy ? client.destroy() : client.disconnect()))
  return client
}

const flushScripts = () =>
  Promise.all([server, ...cluster.nodes('master')].map((it) => it.script('FLUSH')))

for (const kind of Object.keys(clients)) {
  test(`${kind}: a claim alone makes earlier holders stale`, async (t) => {
    const client = await open(t, kind)
    const key = `é/${randomUUID()}`
    const old = await claimRedis(client, { [key]: 9 })
    assert.deepEqual(await old.run(['GET', key], ['SET', key, 1n], ['GET', key]), [null, 'OK', '1'])
    await claimRedis(client, { [key]: 2 ** 53 })
    const stale = { name: 'Stale', lock: key, fencingToken: 9, seen: 2 ** 53 }
    await assert.rejects(old.run(['SET', key, 2]), stale)
    await assert.rejects(old.runBuffer(['SET', key, 2]), stale)
    await assert.rejects(claimRedis(client, { [key]: 2 ** 53 - 1 }), Stale)
    assert.equal(await client.get(key), '1')
    assert.equal(await client.get(`fence:{${key}}`), '9007199254740992')
  })

  test(`${kind}: binary values pass unchanged, also after SCRIPT FLUSH`, async (t) => {
    const key = randomUUID()
    const claim = await claimRedis(await open(t, kind), { [key]: 1 })
    const bytes = Uint8Array.of(1, 0, 255, 128).subarray(1)
    await flushScripts()
    await claim.run(['RPUSH', `{${key}}/log`, bytes, ''])
    await flushScripts()
    const replies = await claim.runBuffer(['LRANGE', `{${key}}/log`, 0, -1], ['PING'])
    assert.deepEqual(replies, [[Buffer.from(bytes), Buffer.alloc(0)], Buffer.from('PONG')])
  })

  test(`${kind}: a failing command repeats nothing, and undoes nothing`, async (t) => {
    const client = await open(t, kind)
    const key = randomUUID()
    const claim = await claimRedis(client, { [key]: 1 })
    await assert.rejects(claim.run(['INCR', key], ['LPOP', key], ['INCR', key]), /WRONGTYPE/)
    await client.set(`fence:{${key}}`, 'other')
    await assert.rejects(claim.run(['INCR', key]), /Invalid.*does not hold a fencing token/)
    assert.equal(await client.get(key), '1')
  })

  test(`${kind}: a MULTI, the SQL claim and connect give the next step`, async (t) => {
    const client = await open(t, kind)
    await assert.rejects(claimRedis(client.multi(), { a: 1 }), /TypeError.*pass the client/)
    await assert.rejects(claimSql(client, { a: 1 }), /TypeError.*claimRedis/)
    assert.throws(() => connect(client), /TypeError.*takes a URL.*prefix plus name/)
    assert.throws(() => connect([client]), /TypeError.*takes a URL/)
  })
}

test("a cluster's client sends each script to the key's node", async (t) => {
  for (const library of [nodeRedis, nodeRedis4]) {
    const client = library.createCluster({ rootNodes, maxCommandRedirections: 0 })
    await client.connect()
    t.after(() => (client.destroy ? client.destroy() : client.disconnect()))
    const claim = await claimRedis(client, { [randomUUID()]: 1 })
    for (let count = 0; count < 20; count++) assert.deepEqual(await claim.run(['PING']), ['PONG'])
  }
})

test('concurrent calls that the client resends run once', async () => {
  const key = randomUUID()
  await claimRedis(server, { [key]: 1 })
  const evalsha = async (...call) => {
    await server.evalsha(...call)
    return server.evalsha(...call)
  }
  const claim = await claimRedis({ evalsha, evalshaBuffer: evalsha }, { [key]: 1 })
  for (let round = 0; round < 3; round++)
    await Promise.all(Array.from({ length: 50 }, () => claim.run(['INCR', key])))
  assert.equal(await server.get(key), '150')
  assert.equal((await server.keys(`fence:{${key}}:*`)).length, 50)
})

test('a client with a keyPrefix is refused', async (t) => {
  for (const kind of ['ioredis', 'ioredis cluster', 'node-redis', 'node-redis cluster']) {
    const client = await open(t, kind, { keyPrefix: 'app:' })
    await assert.rejects(claimRedis(client, { a: 1 }), { name: 'Invalid', hint: /second client/ })
    assert.equal(await client.get('fence:{a}'), null)
  }
})

test('a reply that is no acceptance is an error', async (t) => {
  const client = await open(t, 'ioredis')
  await assert.rejects(claimRedis(client.pipeline(), { a: 1 }), /not a pipeline/)
  await client.multi({ pipeline: false })
  await assert.rejects(claimRedis(client, { a: 1 }), { name: 'Invalid', hint: /MULTI/ })
  for (const reply of [undefined, 1, [], [1], [1, ['OK']], [2, []], [0, 'x']])
    await assert.rejects(claimRedis({ EVALSHA: async () => reply }, { a: 1 }), Invalid)
})

test('a claim needs a client and one resource', async () => {
  await locks.lock(['a', 'b']).run((it) => assert.rejects(claimRedis(server, it), /one resource/))
  for (const name of ['', '{a}', 'a}'])
    await assert.rejects(claimRedis(server, { [name]: 1 }), /empty or has braces/)
  await assert.rejects(claimRedis(server, { a: 0 }), /range from 1/)
  await assert.rejects(claimRedis(server, { a: 1 }, ['SET', 'a', 1]), /too many arguments/)
  for (const client of [undefined, url, locks])
    await assert.rejects(claimRedis(client, { a: 1 }), /expected a client of ioredis/)
})

test('no command runs if one is malformed', async () => {
  const key = randomUUID()
  const claim = await claimRedis(server, { [key]: 1 })
  const longest = ['RPUSH', key, ...Array(7898).fill(0)]
  for (const bad of ['GET', [], ['DEL', ['a', 'b']], ['SET', key, undefined], ['HSET', key, {}]])
    await assert.rejects(claim.run(['RPUSH', key, 0], bad), TypeError)
  await assert.rejects(claim.run([...longest, 0]), /the limit is 7900/)
  assert.deepEqual(await claim.run(longest), [7898])
})

const page = readFileSync('../../docs/fencing-redis.md', 'utf8')
const [plain, prefixed] = page.replace(/^import .*/gm, '').match(/(?<=```js\n).*?(?=```)/gs)
const AsyncFunction = (async () => {}).constructor
const runSample = (code, names) =>
  new AsyncFunction(...Object.keys(names), code)(...Object.values(names))

test("the manual's first sample runs", async () => {
  await runSample(plain, { claimRedis, locks, redis: cluster })
  assert.equal(await cluster.hget('accounts/7', 'balance'), '1')
})

for (const kind of ['ioredis', 'node-redis']) {
  test(`${kind}: the manual's duplicate survives a reconnect, and Python fences it`, async (t) => {
    await server.flushdb()
    const redis = await open(t, kind, { keyPrefix: 'app:' })
    const shared = connect(url)
    t.after(() => shared.close())
    let unprefixed
    let claim
    const connectAndClaim = async (client, resource) => {
      unprefixed = client
      t.after(() => (client.destroy ? client.destroy() : client.disconnect()))
      if (kind === 'node-redis') await client.connect()
      claim = await claimRedis(client, resource)
      return claim
    }
    const console = { error: () => {} }
    await runSample(prefixed, { claimRedis: connectAndClaim, locks: shared, redis, console })
    assert.equal(await server.hget('app:accounts/7', 'state'), 'closed')

    const id = await (kind === 'ioredis' ? unprefixed.client('ID') : unprefixed.clientId())
    const reconnected = new Promise((resolve) => unprefixed.once('ready', resolve))
    await server.client('KILL', 'ID', id)
    await reconnected

    const successor = `import leasehold, redis
locks, redis_client = leasehold.connect("${url}"), redis.from_url("${url}")
${page.match(/(?<=```python\n).*?(?=```)/gs)[1]}`
    await exec(process.env.LEASEHOLD_TEST_PYTHON, ['-c', successor], { cwd: '../python/python' })
    await assert.rejects(claim.run(['HSET', 'app:accounts/7', 'state', 'late']), Stale)
    const [, pattern, mark] = page.match(/--scan --pattern '(.*)'\n(.*)/)
    assert.deepEqual(await server.keys(pattern), [mark])
  })
}
