nodes:
  - {metadata: {name: idle}, status: {allocatable: {cpu: 10, pods: 110, nvidia.com/gpu: 2}}}
  - {metadata: {name: busy}, status: {allocatable: {cpu: 10, pods: 110, nvidia.com/gpu: 2}}}
  - {metadata: {name: few-cpus}, status: {allocatable: {cpu: 8, pods: 110, nvidia.com/gpu: 8}}}
  - {metadata: {name: no-gpus}, status: {allocatable: {cpu: 10, pods: 110}}}
placed:
  - metadata: {name: training}
    spec: {nodeName: busy, containers: [{name: main, resources: {limits: {cpu: 2, nvidia.com/gpu: 2}}}]}
pods:
  - metadata: {name: leaves-enough}
    spec: {containers: [{name: main, resources: {requests: {cpu: 2}}}]}
  - metadata: {name: leaves-too-little}
    spec: {containers: [{name: main, resources: {requests: {cpu: 2001m}}}]}
  - metadata: {name: within-its-share}
    spec: {containers: [{name: main, resources: {limits: {cpu: 4, nvidia.com/gpu: 1}}}]}
  - metadata: {name: starves-the-other-gpu}
    spec: {containers: [{name: main, resources: {limits: {cpu: 7, nvidia.com/gpu: 1}}}]}
  - metadata: {name: takes-both-gpus}
    spec: {containers: [{name: main, resources: {limits: {cpu: 10, nvidia.com/gpu: 2}}}]}
  - metadata: {name: exempt, namespace: kube-system}
    spec: {containers: [{name: main, resources: {requests: {cpu: 5}}}]}
