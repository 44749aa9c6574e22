// `node counter.mjs URL FILE ROUNDS`: appends fencing tokens to FILE by read-modify-write.

import { readFile, writeFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'leasehold'

const [url, file, rounds] = process.argv.slice(2)
const lock = connect(url).lock('counter', { wait: '2m' })
for (let round = 0; round < rounds; round++) {
  await lock.run(async (guard) => {
    const before = await readFile(file, 'utf8')
    await sleep(5)
    await writeFile(file, `${before}${guard.fencingToken}\n`)
  })
}
