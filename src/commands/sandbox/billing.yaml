apiVersion: v1
kind: Namespace
metadata: {name: billing}
---
# Its CPU request was lowered from 500m three days ago. A day later its node filled up.
apiVersion: apps/v1
kind: Deployment
metadata: {name: invoices, namespace: billing}
spec:
  replicas: 1
  selector: {matchLabels: {app: invoices}}
  template:
    metadata:
      labels: {app: invoices}
      annotations:
        sandbox.kapr.dev/history: 10d
        sandbox.kapr.dev/crowded-history: 2d
        sandbox.kapr.dev/cpu-demand: 300m
        sandbox.kapr.dev/memory-usage: 150Mi
        sandbox.kapr.dev/metrics-lag: 1s
    spec:
      containers:
      - name: app
        image: example.com/invoices:1
        resources: {requests: {cpu: 150m, memory: 192Mi}, limits: {memory: 256Mi}}
