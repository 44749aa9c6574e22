// First, so that a bundle fails with the advice in there.
import './native'

export { Client, connect, Election } from './client'
export { Busy, Invalid, LeaseholdError, Lost, Unavailable } from './errors'
export { Guard, type Work } from './guard'
export type { JobHistoryEntry, JobMiss, JobRecord, JobRun } from './jobs'
export { Job, Lock } from './lock'
export { setLogger } from './reports'
export type { Database, TransactionOf, TransactionOptions, TransactionWork } from './transaction'
export type * from './types'
