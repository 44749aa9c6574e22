/** One run of a periodic job. */
export interface JobRun {
  /** A `started` run had no lock, and the record has only its start. That counts as a success. */
  outcome: 'running' | 'succeeded' | 'failed' | 'terminated' | 'crashed' | 'started'
  /** The exit status of a CLI command that failed, or that has left descendants running. */
  status: number | null
  host: string
  pid: number
  startedAt: Date
  /** In milliseconds, and unknown for a `crashed` or `started` run. */
  duration: number | null
  fencingToken: number
  /** Whether it was started by hand, with `runNow` or `leasehold run --now`. */
  manual: boolean
}

/** Consecutive occurrences of a `cron` job that have no run on record. */
export interface JobMiss {
  count: number
  /** The scheduled time of the last of them. */
  last: Date
}

/** The last run, the last success and the last failure of a periodic job. */
export interface JobRecord {
  name: string
  /** In milliseconds. For a `cron` job, it is the time from the last start to the next occurrence. */
  period: number
  /** Whether the last run that is over did not succeed, and is not acknowledged. */
  failed: boolean
  overdue: boolean
  dueAt: Date
  lastRun: JobRun
  lastSuccess: JobRun | null
  /** The last run that failed, was terminated or crashed, even if the job has recovered since. */
  lastFailure: JobRun | null
  /** Whether a run has noticed missed occurrences in the last 15 minutes. */
  missed: boolean
  lastMiss: JobMiss | null
  /** Whether the store may have lost a run or a resume. Read the hosts' logs before you run the job by hand. */
  unconfirmed: boolean
  /** The verdict of `leasehold jobs --check`: neither failed, overdue, missed nor unconfirmed. */
  healthy: boolean
}

/** An entry of a job's history. It has either a `run` or a `miss`. */
export interface JobHistoryEntry {
  /** The occurrence of a `cron` job's scheduled run, or the first that was missed. */
  dueAt: Date | null
  run: JobRun | null
  miss: JobMiss | null
  /** Whether the store may have lost the run's result, or the runs that seem to be missed. */
  unconfirmed: boolean
  /** Who has closed its alert with `leasehold jobs --ack`. */
  acknowledgedBy: string | null
  acknowledgedAt: Date | null
}

/** @internal */
export function parseRecords<T extends JobRecord | JobHistoryEntry>(json: string): T[] {
  return JSON.parse(json, (key, value) =>
    ['startedAt', 'dueAt', 'last', 'acknowledgedAt'].includes(key) && value !== null
      ? new Date(Math.round(value))
      : value,
  )
}
