# Prometheus alerts for scheduled jobs, on the metrics of `leasehold serve`.
# A failed poll has no job metrics, so their alerts keep firing until LeaseholdJobsUnmonitored does.
# That needs Prometheus 2.42 or later.
groups:
  - name: leasehold
    rules:
      - alert: LeaseholdJobFailed
        expr: leasehold_job_failed == 1
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "The last run of {{ $labels.name }} failed, was terminated or crashed."
      - alert: LeaseholdJobOverdue
        expr: >-
          leasehold_job_overdue == 1 unless leasehold_job_running_seconds
          unless leasehold_job_unconfirmed == 1
        for: 1m
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "No host has started {{ $labels.name }} on schedule."
      - alert: LeaseholdJobUnconfirmed
        expr: leasehold_job_unconfirmed == 1
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "The store may have lost a run or a resume of {{ $labels.name }}. Read the hosts' logs, and then run it by hand or use leasehold jobs --ack."
      # The next run notices a miss, and ends the overdue state before that can fire.
      - alert: LeaseholdJobMissed
        expr: leasehold_job_missed == 1
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "No host has run one or more occurrences of {{ $labels.name }}."
      # The period of a cron job is the time from the start of its run to the next occurrence.
      # A paused job has no next run that a long run could block.
      - alert: LeaseholdJobHung
        expr: >-
          (leasehold_job_running_seconds > leasehold_job_period_seconds unless leasehold_job_paused == 1)
          or (leasehold_job_running_seconds and leasehold_job_overdue == 1)
        for: 1m
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.name }} is still running, and blocks its next run."
      # A store that loses a record would resolve the alerts above. `jobs --forget` leaves an acknowledgement.
      - alert: LeaseholdJobMissing
        expr: >-
          (max_over_time(leasehold_job_period_seconds[1d]) unless leasehold_job_period_seconds
          unless leasehold_job_unconfirmed == 1 unless leasehold_job_acknowledged == 1)
          and ignoring (name) leasehold_jobs_omitted == 0
        for: 1m
        keep_firing_for: 6m
        labels: { severity: warning }
        annotations:
          summary: "The record of {{ $labels.name }} has expired or is lost."
      # A target that is down counts as a `serve` if it had these metrics within a day, or if this
      # alert is already active for it. `absent` covers the case that Prometheus knows of none.
      - alert: LeaseholdJobsUnmonitored
        expr: >-
          leasehold_store_answers == 0
          or leasehold_jobs_denied == 1
          or (leasehold_jobs_omitted unless on () max_over_time(leasehold_job_period_seconds[1d]))
          or (up == 0 and on (job, instance)
          (max_over_time(leasehold_store_answers[1d]) or ALERTS{alertname="LeaseholdJobsUnmonitored"}))
          or on () absent(leasehold_store_answers)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "leasehold serve{{ with $labels.instance }} at {{ . }}{{ end }} is down or sees no job records."
