# Pods with tiny requests arrive between two measurements. They alternate once the idle node has caught up.
place: true
nodes:
  - {metadata: {name: idle}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
  - {metadata: {name: used}, status: {allocatable: {cpu: "10", memory: 10Gi}}}
usage:
  idle: {cpu: "0", memory: "0"}
  used: {cpu: 500m, memory: 512Mi}
pods:
  - {metadata: {name: web-1}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
  - {metadata: {name: web-2}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
  - {metadata: {name: web-3}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
  - {metadata: {name: web-4}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
  - {metadata: {name: web-5}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
  - {metadata: {name: web-6}, spec: {containers: [{name: c, resources: {requests: {cpu: 1m, memory: 1Mi}}}]}}
