/// <reference lib="esnext.disposable" preserve="true" />

export { type LogRecord, setLogger } from './calls'
export { Client, connect, Election } from './client'
export { Busy, Invalid, LeaseholdError, Lost, Unavailable } from './errors'
export { Guard } from './guard'
export { Job, Lock, type Work } from './lock'
export type * from './types'
