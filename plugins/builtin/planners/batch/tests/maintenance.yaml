# Only the job that ends before the maintenance starts now.
now: 2026-03-10T12:00:00Z
nodes:
  - metadata: {name: a}
    status: {allocatable: {cpu: 4}}
  - metadata: {name: b}
    status: {allocatable: {cpu: 4}}
reservations:
  - metadata: {name: maintenance}
    spec: {nodeSelector: {}, windows: [{start: "2026-03-10T14:00:00Z", end: "2026-03-10T15:00:00Z"}]}
waiting:
  - {name: long, requests: {cpu: 4}, timeLimit: 3h, waited: 2m}
  - {name: short, requests: {cpu: 4}, timeLimit: 1h, waited: 1m}
