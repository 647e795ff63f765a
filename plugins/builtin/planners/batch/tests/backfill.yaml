# `huge` never fits. `wide` gets a reservation for the end of `training`, and only `short` ends before that.
nodes:
  - metadata: {name: a}
    status: {allocatable: {cpu: 4}}
  - metadata: {name: b}
    status: {allocatable: {cpu: 4}}
running:
  - {name: training, requests: {cpu: 4}, nodes: [a], timeLimit: 2h, ran: 30m}
waiting:
  - {name: huge, requests: {cpu: 16}, timeLimit: 1h, waited: 40m}
  - {name: wide, pods: 2, requests: {cpu: 4}, timeLimit: 1h, waited: 30m}
  - {name: long, requests: {cpu: 1}, timeLimit: 3h, waited: 20m}
  - {name: short, requests: {cpu: 1}, timeLimit: 1h, waited: 10m}
