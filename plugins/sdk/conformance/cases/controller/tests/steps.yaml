config: {zone: example.org}
https:
  - {method: HEAD, url: /nonce, headers: {replay-nonce: one}}
  - {method: HEAD, url: /nonce, headers: {replay-nonce: two}}
  - {method: POST, url: "/text?q=%C3%A9%26", error: timed out}
  - {method: POST, url: /first}
  - {method: POST, url: /second}
requests:
  - title: equal requests get their own answers
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: repeat}}
  - title: the handler catches a failed request
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: recover}}
  - title: a handler that catches everything sends each request once, in order
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: shop}, spec: {mode: swallow}}
  - title: the handler reads the status, and catches a rejected write
    object:
      apiVersion: dns.example.org/v1
      kind: Record
      metadata: {name: www, namespace: shop}
      spec: {mode: reject}
      status: {runs: 2, unchanged: true}
