apiVersion: apps/v1
kind: Deployment
metadata:
  name: scheduler
spec:
  replicas: 2
  selector:
    matchLabels: { app: scheduler }
  template:
    metadata:
      labels: { app: scheduler }
    spec:
      serviceAccountName: leasehold
      securityContext: { runAsNonRoot: true, runAsUser: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: scheduler
          image: your-image
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          command: [leasehold, elect, scheduler, --, /app/scheduler]
          env:
            - { name: LEASEHOLD_URL, value: "kubernetes://" }
