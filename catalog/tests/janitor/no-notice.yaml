config: {noticeSeconds: 0}
requests:
  - title: without notice, an expired object is deleted at once
    object:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: trial, namespace: shop, creationTimestamp: "2025-12-31T00:00:00Z", annotations: {janitor/expires: "2020-01-01"}}
