config:
  publicKeys:
    - |
      -----BEGIN PUBLIC KEY-----
      MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAExNs5dM0BWiUj+Gm2y92YdaC4zaEi
      /qcWRG0ciUb+FXKlBqIAd9auHfnYV9Qgwe/tGjYd/Fm8ZQPvOfIeGaKSsQ==
      -----END PUBLIC KEY-----
images:
  "signed:1": &signed {digest: "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", verified: true}
  "signed:1@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa": *signed
  "unsigned:1": &unsigned {digest: "sha256:bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb", verified: false}
  "unsigned:1@sha256:bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb": *unsigned
requests:
  - title: a signed image is allowed
    operation: CREATE
    resource: pods
    object: {apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop}, spec: {containers: [{name: web, image: "signed:1"}]}}
  - title: an unsigned image is denied
    operation: CREATE
    resource: pods
    object: {apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop}, spec: {containers: [{name: web, image: "unsigned:1"}]}}
