# Jobs that all request the same, although one in five uses six times its CPU request.
duration: 2d
nodes:
  - name: worker
    count: 20
    resources: {cpu: 16, memory: 64Gi}
workloads:
  - name: task
    interval: {mean: 30s}
    runTime: {median: 40m, p95: 3h}
    requests: {cpu: 1, memory: 2Gi}
    usage: {cpu: [500m, 500m, 500m, 500m, 6]}
variants:
  - name: NodeLoad
    plugins: [{name: NodeLoad, weight: 10}]
