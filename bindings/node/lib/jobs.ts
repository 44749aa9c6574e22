/** One run of a periodic job. */
export interface JobRun {
  outcome: 'running' | 'succeeded' | 'failed' | 'terminated' | 'crashed'
  /** The exit status of a command that failed under the CLI. */
  status: number | null
  host: string
  pid: number
  startedAt: Date
  /** In milliseconds, and unknown after a crash. */
  duration: number | null
  fencingToken: number
  /** Whether `leasehold run --now` started it. */
  manual: boolean
}

/** The last run and the last success of a periodic job. The period is in milliseconds. */
export interface JobRecord {
  name: string
  period: number
  /** Whether the last run that is over did not succeed. */
  failed: boolean
  overdue: boolean
  dueAt: Date
  lastRun: JobRun
  lastSuccess: JobRun | null
}

/** @internal */
export function parseRecords(json: string): JobRecord[] {
  return JSON.parse(json, (key, value) =>
    key === 'startedAt' || key === 'dueAt' ? new Date(Math.round(value)) : value,
  )
}
