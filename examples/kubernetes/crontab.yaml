# Leave LEASEHOLD_URL out of the crontab, and store it with
#   kubectl create configmap crontab --from-file=app.cron
# Let terminationGracePeriodSeconds exceed the longest job.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: crontab
spec:
  replicas: 2
  selector:
    matchLabels: { app: crontab }
  template:
    metadata:
      labels: { app: crontab }
    spec:
      serviceAccountName: leasehold
      securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: RuntimeDefault } }
      terminationGracePeriodSeconds: 7500
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: crontab }
      containers:
        - name: crontab
          image: your-image
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          command: [leasehold, crontab, run, /etc/leasehold/app.cron]
          env:
            - { name: LEASEHOLD_URL, value: "kubernetes://" }
          volumeMounts:
            - { name: crontab, mountPath: /etc/leasehold }
      volumes:
        - name: crontab
          configMap: { name: crontab }
