# `huge` fits no node, `wide` needs both nodes, and `short` would fit now.
nodes:
  - metadata: {name: a}
    status: {allocatable: {cpu: 4}}
  - metadata: {name: b}
    status: {allocatable: {cpu: 4}}
running:
  - {name: training, requests: {cpu: 4}, nodes: [a], timeLimit: 2h, ran: 30m}
waiting:
  - {name: huge, requests: {cpu: 16}, timeLimit: 1h, waited: 30m}
  - {name: wide, pods: 2, requests: {cpu: 4}, timeLimit: 8h, waited: 20m}
  - {name: short, requests: {cpu: 1}, timeLimit: 10m, waited: 10m}
