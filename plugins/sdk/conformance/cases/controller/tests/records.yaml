config: {zone: example.org, ttlSeconds: 120, extraLabels: {team: dns}}
objects:
  - {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.0.0.1}}
  - {apiVersion: v1, kind: Service, metadata: {name: db, namespace: other}, spec: {clusterIP: 10.0.0.2}}
https:
  - {method: PUT, url: /zones/example.org/www, json: {serial: 7, message: "veröffentlicht ✓ 🌍"}}
requests:
  - title: a new record
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web, note: "東京 🌍"}}
  - title: an existing child is found by kind, namespace and name
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    children:
      - {apiVersion: v1, kind: ConfigMap, metadata: {name: www, namespace: shop}}
      - {apiVersion: v1, kind: Secret, metadata: {name: www, namespace: other}, data: {token: bm8=}}
      - {apiVersion: v1, kind: Secret, metadata: {name: www, namespace: shop}, data: {token: w6Q=}}
  - title: an error keeps the condition, the memo and the Event
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: db}}
    memo: {count: 1}
  - title: the endpoint is down
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    https: [{method: PUT, url: /zones/example.org/www, error: connection refused}]
  - title: the endpoint returns an error
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    https: [{method: PUT, url: /zones/example.org/www, status: 503, body: busy}]
  - title: the endpoint returns nonsense
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    https: [{method: PUT, url: /zones/example.org/www, body: "<html>"}]
  - title: an empty list prunes all children
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: prune}}
  - title: the memo changes, and the earliest requeue applies
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: memo}}
    attempt: 2
    memo: {count: 3}
  - title: finalizing succeeds
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    finalizing: true
    https: [{method: DELETE, url: /zones/example.org/www, status: 404}]
  - title: finalizing waits
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {service: web}}
    finalizing: true
    https: [{method: DELETE, url: /zones/example.org/www, status: 409}]
