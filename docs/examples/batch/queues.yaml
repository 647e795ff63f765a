# Two groups share a department's 32 GPUs. Each can borrow what the other does not use.
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata:
  name: department
spec:
  limit: {nvidia.com/gpu: 32}
  defaultTimeLimit: 4h
  maxTimeLimit: 7d
---
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata:
  name: research
spec:
  parent: department
  namespaces: [vision, language]
  weight: 3
  guaranteed: {nvidia.com/gpu: 24}
---
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata:
  name: course
spec:
  parent: department
  namespaces: [students]
  guaranteed: {nvidia.com/gpu: 8}
  maxTimeLimit: 2h
  budgets:
    - {resource: nvidia.com/gpu, hours: 20, period: Week, perUser: true}
