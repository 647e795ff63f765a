requests:
  - title: kubectl debug with an untrusted image
    operation: UPDATE
    resource: pods
    subresource: ephemeralcontainers
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: default}
      spec:
        containers: [{name: web, image: "registry.example.org/web:1"}]
        ephemeralContainers: [{name: debug, image: busybox}]
