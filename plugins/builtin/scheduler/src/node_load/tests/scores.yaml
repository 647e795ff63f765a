# The pod requests nothing that counts, so the scores are those of the measurements.
config: {minPodPercent: 0}
nodes:
  - {metadata: {name: light}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: half}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: cpu-saturated}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: overloaded}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: not-measured}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: large}, status: {allocatable: {cpu: "100", memory: 100Gi}}}
usage:
  light: {cpu: "1", memory: 1Gi}
  half: {cpu: 5500m, memory: 5632Mi}
  cpu-saturated: {cpu: "10", memory: "0"}
  overloaded: {cpu: "12", memory: 11Gi}
  large: {cpu: "10", memory: 10Gi}
pods:
  - metadata: {name: tiny}
    spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}
  - metadata: {name: two-cores}
    spec: {containers: [{name: c, resources: {requests: {cpu: "2", memory: 2Gi}}}]}
