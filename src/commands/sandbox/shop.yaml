apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
# Over-provisioned.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 8
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations:
        sandbox.kapr.dev/history: 14d
        sandbox.kapr.dev/cpu-demand: 40m
        sandbox.kapr.dev/memory-usage: 60Mi
        sandbox.kapr.dev/request-rate: '50'
        sandbox.kapr.dev/metrics-lag: 1s
    spec:
      containers:
      - name: app
        image: example.com/web:1
        resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 192Mi}}
---
# Over-provisioned, but needs twice its usual memory to start.
apiVersion: apps/v1
kind: Deployment
metadata: {name: api, namespace: shop}
spec:
  replicas: 4
  selector: {matchLabels: {app: api}}
  template:
    metadata:
      labels: {app: api}
      annotations:
        sandbox.kapr.dev/history: 14d
        sandbox.kapr.dev/cpu-demand: 200m
        sandbox.kapr.dev/memory-usage: 300Mi
        sandbox.kapr.dev/startup-memory: 600Mi
        sandbox.kapr.dev/request-rate: '50'
        sandbox.kapr.dev/metrics-lag: 1s
    spec:
      containers:
      - name: app
        image: example.com/api:1
        resources: {requests: {cpu: '1', memory: 1Gi}, limits: {memory: 2Gi}}
---
# Under-provisioned.
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: worker}}
  template:
    metadata:
      labels: {app: worker}
      annotations:
        sandbox.kapr.dev/history: 14d
        sandbox.kapr.dev/cpu-demand: 250m
        sandbox.kapr.dev/memory-usage: 200Mi
        sandbox.kapr.dev/metrics-lag: 1s
    spec:
      containers:
      - name: app
        image: example.com/worker:1
        resources: {requests: {cpu: 100m, memory: 240Mi}, limits: {memory: 256Mi}}
---
# Too new for a recommendation.
apiVersion: apps/v1
kind: Deployment
metadata: {name: search, namespace: shop}
spec:
  replicas: 1
  selector: {matchLabels: {app: search}}
  template:
    metadata:
      labels: {app: search}
      annotations: {sandbox.kapr.dev/history: 3h}
    spec:
      containers:
      - name: app
        image: example.com/search:1
        resources: {requests: {cpu: 500m, memory: 512Mi}}
