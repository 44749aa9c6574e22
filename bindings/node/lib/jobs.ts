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
  /** Whether it was started by hand, with `runNow` or `leasehold run --now`. */
  manual: boolean
}

/** The last run and the last success of a periodic job. */
export interface JobRecord {
  name: string
  /** In milliseconds. For a `cron` job, it is the time from the last start to the next occurrence. */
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
