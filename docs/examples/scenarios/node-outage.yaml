# A zone is lost for an hour. Without a rebalancer, its nodes stay empty after they return.
duration: 1d
nodes:
  - name: worker
    count: 12
    resources: {cpu: 16, memory: 64Gi}
    zones: [a, b, c]
workloads:
  - name: web
    kind: Deployment
    count: 60
    requests: {cpu: 1, memory: 2Gi}
    usage: {cpu: 1500m}
  - name: api
    kind: Deployment
    count: 24
    requests: {cpu: 1, memory: 4Gi}
    usage: {cpu: 1500m}
variants:
  - name: outage
    failures: [{zone: a, at: 2h, duration: 1h}]
  - name: outage, Rebalancer
    failures: [{zone: a, at: 2h, duration: 1h}]
    plugins: [{name: Rebalancer}]
