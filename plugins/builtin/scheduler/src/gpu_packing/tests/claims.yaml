# A claim for 30 % of a device gets the device that is the fullest afterwards.
nodes:
  - {metadata: {name: three-gpus}, status: {allocatable: {cpu: "32", memory: 128Gi}}}
devices:
  - {name: half-used, used: 0.5, usedAfter: 0.8}
  - {name: mostly-used, used: 0.7, usedAfter: 1.0}
  - {name: idle, used: 0.0, usedAfter: 0.3}
pods:
  - metadata: {name: notebook}
