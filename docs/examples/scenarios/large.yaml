# A million pods on 5,000 nodes, to measure the simulator itself.
nodes:
  - {name: cpu, count: 4000, resources: {cpu: 64, memory: 256Gi}, zones: [a, b, c]}
  - {name: gpu, count: 1000, resources: {cpu: 96, memory: 768Gi, nvidia.com/gpu: 8}, zones: [a, b, c]}
workloads:
  - name: task
    namespace: batch
    count: 950000
    interval: {mean: 90ms}
    runTime: {median: 1h, p95: 6h}
    requests: {cpu: [500m, 1, 2, 3, 4, 8], memory: [1Gi, 2Gi, 4Gi, 8Gi, 16Gi]}
  - name: training
    namespace: vision
    count: 50000
    interval: {mean: 1700ms}
    runTime: {median: 40m, p95: 4h}
    requests: {cpu: [4, 8, 16], memory: [32Gi, 64Gi], nvidia.com/gpu: [1, 1, 2, 4]}
