# Fractions share devices. Two fractions of 0.6 cannot share one, and a shared device is no longer a whole GPU.
place: true
nodes:
  - {metadata: {name: two-gpus}, status: {allocatable: {cpu: "32", memory: 128Gi, nvidia.com/gpu: "2"}}}
  - {metadata: {name: no-gpus}, status: {allocatable: {cpu: "32", memory: 128Gi}}}
pods:
  - metadata: {name: first, labels: {orlop.dev/gpu-fraction: "0.6"}}
  - metadata: {name: second, labels: {orlop.dev/gpu-fraction: "0.6"}}
  - metadata: {name: too-large, labels: {orlop.dev/gpu-fraction: "0.5"}}
  - metadata: {name: fits, labels: {orlop.dev/gpu-fraction: "0.4"}}
  - metadata: {name: whole}
    spec: {containers: [{name: c, resources: {limits: {nvidia.com/gpu: "1"}}}]}
  - metadata: {name: invalid, labels: {orlop.dev/gpu-fraction: "50"}}
