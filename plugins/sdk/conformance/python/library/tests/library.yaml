config: {windows: [{length: 1h, day: Sun}, {length: 90s}]}
objects:
  v1/services:
    - {metadata: {name: web, namespace: a, labels: {app: web}}, spec: {ports: [{name: http, port: 80}]}}
requests:
  - {title: config, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: config, namespace: a}}}
  - {title: quantities, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: quantities, namespace: a}}}
  - {title: undeclared-write, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: undeclared-write, namespace: a}}}
  - {title: undeclared-status, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: undeclared-status, namespace: a}}}
  - {title: not-json, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: not-json, namespace: a}}}
  - {title: time, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: time, namespace: a}}}
  - {title: text, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: text, namespace: a}}}
  - {title: digests, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: digests, namespace: a}}}
  - {title: seeded, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: seeded, namespace: a}}}
  - {title: seeded, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: seeded, namespace: a}}}
  - {title: packages, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: packages, namespace: a}}}
  - {title: failure, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: failure, namespace: a}}}
  - {title: unavailable, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: unavailable, namespace: a}}}
  - {title: declared-read, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: declared-read, namespace: a}}}
  - {title: undeclared-read, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: undeclared-read, namespace: a}}}
  - {title: hostname, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: hostname, namespace: a}}}
  - {title: query-within, object: {apiVersion: v1, kind: ConfigMap, metadata: {name: query-within, namespace: a}}}
  - {title: returning, key: {name: returning}}
  - {title: yielding, key: {name: yielding}}
  - {title: delaying, key: {name: delaying}}
