# A lab's week: notebooks that need a part of a GPU, and training jobs that need up to a whole node.
duration: 7d
nodes:
  - name: gpu
    count: 6
    resources: {cpu: 64, memory: 512Gi, nvidia.com/gpu: 8}
    zones: [a, b]
workloads:
  - name: notebook
    namespace: teaching
    interval: {mean: 6m}
    runTime: {median: 1h, p95: 5h}
    requests: {cpu: [1, 2, 4], memory: 8Gi}
    gpuFraction: [0.25, 0.5]
  - name: training
    namespace: vision
    interval: {mean: 50m}
    runTime: {median: 4h, p95: 20h}
    requests: {cpu: [8, 16], memory: 64Gi, nvidia.com/gpu: [1, 2, 4, 8]}
variants:
  - name: packing
    plugins: [{name: GpuPacking, weight: 1000}]
  - name: two more nodes
    addNodes: [{count: 2}]
