# `physics` has borrowed the CPUs that are guaranteed to `biology`, and loses one job. `greedy` is above the limit.
nodes:
  - metadata: {name: a}
    status: {allocatable: {cpu: 4}}
  - metadata: {name: b}
    status: {allocatable: {cpu: 4}}
queues:
  - metadata: {name: biology}
    spec: {guaranteed: {cpu: 4}, limit: {cpu: 6}}
  - metadata: {name: physics}
    spec: {guaranteed: {cpu: 4}}
running:
  - {name: older, queue: physics, requests: {cpu: 4}, nodes: [a], timeLimit: 8h, ran: 2h}
  - {name: newer, queue: physics, requests: {cpu: 4}, nodes: [b], timeLimit: 8h, ran: 10m}
waiting:
  - {name: owner, queue: biology, requests: {cpu: 4}, timeLimit: 1h, waited: 2m}
  - {name: greedy, queue: biology, pods: 2, requests: {cpu: 4}, timeLimit: 1h, waited: 1m}
