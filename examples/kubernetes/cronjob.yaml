# A pod that starts after the job's deadline runs nothing, so make --deadline long enough for all
# retries. CronJobs in several clusters need a store that they share.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
spec:
  schedule: "0 6 * * 1-5"
  timeZone: Etc/UTC
  startingDeadlineSeconds: 300
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          serviceAccountName: leasehold
          securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: RuntimeDefault } }
          restartPolicy: Never
          containers:
            - name: report
              image: your-image
              securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
              command: [leasehold, run, report, --cron, "0 6 * * 1-5", --timezone, UTC, --retry-failed, --max-hold, 10m, --, /app/report]
              env:
                - { name: LEASEHOLD_URL, value: "kubernetes://" }
