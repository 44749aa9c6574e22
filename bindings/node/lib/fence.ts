// `leasehold/fence`: makes a database reject the writes of a stale holder.

export { Stale } from './claims'
export { claimRedis, type RedisClaim, type RedisCommand } from './fence-redis'
export { type ClaimOptions, claim, createTable } from './fence-sql'
export type { Connection, QueryCallback } from './sessions'
