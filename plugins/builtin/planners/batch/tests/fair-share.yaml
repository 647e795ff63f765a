# Ann has used the cluster recently, so Ben goes first. The job of Cem would exceed his budget.
now: 2026-03-10T12:00:00Z
nodes:
  - metadata: {name: a}
    status: {allocatable: {cpu: 4}}
queues:
  - metadata: {name: default}
    spec: {budgets: [{resource: cpu, hours: 200, period: Month, perUser: true}]}
usage:
  - {user: ann, days: [{date: "2026-03-09", hours: {cpu: 90}}]}
  - {user: cem, days: [{date: "2026-03-02", hours: {cpu: 96}}, {date: "2026-03-03", hours: {cpu: 96}}]}
waiting:
  - {name: of-cem, user: cem, requests: {cpu: 4}, timeLimit: 4h, waited: 3m}
  - {name: of-ann, user: ann, requests: {cpu: 4}, timeLimit: 1h, waited: 2m}
  - {name: of-ben, user: ben, requests: {cpu: 4}, timeLimit: 1h, waited: 1m}
