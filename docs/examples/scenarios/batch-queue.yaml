# Two departments and a course share 64 GPUs for two weeks, with and without the batch queue.
duration: 14d
nodes:
  - name: gpu
    count: 8
    resources: {cpu: 64, memory: 512Gi, nvidia.com/gpu: 8}
    zones: [a, b]
queues:
  - name: research
    guaranteed: {nvidia.com/gpu: 56}
    maxTimeLimit: 2d
  - {name: vision, parent: research, weight: 2}
  - {name: language, parent: research}
  - name: teaching
    guaranteed: {nvidia.com/gpu: 8}
    limit: {nvidia.com/gpu: 16}
    defaultTimeLimit: 2h
    budgets: [{resource: nvidia.com/gpu, hours: 50, period: Week, perUser: true}]
reservations:
  - name: maintenance
    nodeSelector: {topology.kubernetes.io/zone: a}
    start: 9d
    duration: 4h
workloads:
  - name: sweep
    namespace: vision
    queue: vision
    user: [ada, grace, linus]
    interval: {mean: 12m}
    runTime: {median: 1h, p95: 4h}
    timeLimit: 8h
    requests: {cpu: 4, memory: 32Gi, nvidia.com/gpu: [1, 2, 4]}
  - name: pretraining
    namespace: language
    queue: language
    user: alan
    interval: {mean: 8h}
    runTime: {median: 6h, p95: 12h}
    timeLimit: 1d
    pods: 3
    topology: {key: topology.kubernetes.io/zone, required: true}
    requests: {cpu: 32, memory: 256Gi, nvidia.com/gpu: 8}
  - name: exercise
    namespace: teaching
    queue: teaching
    user: [student-1, student-2, student-3, student-4]
    interval: {mean: 20m}
    runTime: {median: 20m, p95: 90m}
    requests: {cpu: 2, memory: 8Gi, nvidia.com/gpu: 1}
variants:
  - name: first come first served
    plugins: [{name: BatchPlanner, config: {order: FirstComeFirstServed, backfillOrder: QueueOrder}}]
  - name: no queue
    disable: [BatchPlanner]
