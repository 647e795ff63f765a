# Pods typically take one GPU and 8 CPUs. A pod without a GPU goes to the node whose two idle GPUs keep enough CPUs.
nodes:
  - {metadata: {name: tight}, status: {allocatable: {cpu: "24", memory: 128Gi, nvidia.com/gpu: "3"}}}
  - {metadata: {name: roomy}, status: {allocatable: {cpu: "32", memory: 128Gi, nvidia.com/gpu: "3"}}}
placed:
  - metadata: {name: a}
    spec: {nodeName: tight, containers: [{name: c, resources: {limits: {cpu: "8", nvidia.com/gpu: "1"}}}]}
  - metadata: {name: b}
    spec: {nodeName: roomy, containers: [{name: c, resources: {limits: {cpu: "8", nvidia.com/gpu: "1"}}}]}
pods:
  - metadata: {name: preprocess}
    spec: {containers: [{name: c, resources: {requests: {cpu: "8"}}}]}
