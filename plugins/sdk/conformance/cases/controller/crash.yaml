config: {zone: example.org}
requests:
  - title: an unexpected exception
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: crash}}
