# Only CPU counts. A running pod is part of the measurement, and one that has not started is added to it.
config: {memoryWeight: 0}
nodes:
  - {metadata: {name: running}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: starting}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
usage:
  running: {cpu: "1", memory: 9Gi}
  starting: {cpu: "1", memory: 1Gi}
placed:
  - metadata: {name: old}
    spec: {nodeName: running, containers: [{name: c, resources: {requests: {cpu: "4"}}}]}
    status: {phase: Running}
  - metadata: {name: new}
    spec: {nodeName: starting, containers: [{name: c, resources: {requests: {cpu: "4"}}}]}
    status: {phase: Pending}
pods:
  - metadata: {name: web}
    spec: {containers: [{name: c, resources: {requests: {cpu: "1"}}}]}
