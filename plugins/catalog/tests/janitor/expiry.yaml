# The time is 2026-01-01T00:00:00Z.
requests:
  - title: without an annotation, nothing happens
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {}}
  - title: the time to live has passed
    memo: {a: {expiry: "2026-01-01T00:00:00Z", deadline: "2026-01-01T00:00:00Z"}}
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 24h}}
  - title: it waits for the time to live
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 2d}}
  - title: forever keeps it
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: forever}}
  - title: the earlier of both applies
    memo: {a: {expiry: "2025-12-31T18:00:00Z", deadline: "2025-12-31T18:00:00Z"}}
    object:
      apiVersion: v1
      kind: Secret
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1w, janitor/expires: "2025-12-31T18:00"}}
  - title: it waits for a date
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/expires: "2026-01-03"}}
  - title: an object that is created expired gets 30 s
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2026-01-01T00:00:00Z", annotations: {janitor/expires: "2020-01-01"}}
  - title: a namespace expires
    memo: {a: {expiry: "2025-12-31T18:00:00Z", deadline: "2025-12-31T18:00:00Z"}}
    object:
      apiVersion: v1
      kind: Namespace
      metadata: {name: trial, uid: a, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/expires: "2025-12-31T18:00:00Z"}}
  - title: an exempt namespace is kept
    object:
      apiVersion: v1
      kind: Namespace
      metadata: {name: kube-system, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h}}
  - title: an object in an exempt namespace is kept
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: kube-system, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h}}
  - title: a number without a unit is invalid
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: "5"}}
  - title: an invalid date keeps it despite its time to live
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h, janitor/expires: "2025-02-30"}}
  - title: a time to live beyond the calendar keeps it
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 999999w}}
  - title: forever contradicts a date
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: forever, janitor/expires: "2020-01-01"}}
  - title: an unknown annotation keeps it
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h, janitor/keep: "true"}}
  - title: a time to live of 0 keeps it
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2026-01-01T00:00:00Z", annotations: {janitor/ttl: 0s}}
  - title: an expired time to live that appears gets a warning and 30 s
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h}}
  - title: the notice is not extended
    memo: {a: {expiry: "2025-12-31T01:00:00Z", deadline: "2026-01-01T00:00:10Z"}}
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/ttl: 1h}}
  - title: removing the annotation ends the notice
    memo: {a: {expiry: "2025-12-31T01:00:00Z", deadline: "2026-01-01T00:00:10Z"}}
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, uid: a, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {}}
