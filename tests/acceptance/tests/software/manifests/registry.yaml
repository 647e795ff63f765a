apiVersion: v1
kind: Service
metadata: {name: docker-registry}
spec: {clusterIP: 10.96.0.50, selector: {app: registry}, ports: [{port: 5000}]}
---
apiVersion: v1
kind: Pod
metadata: {name: registry, labels: {app: registry}}
spec:
  initContainers:
    - name: htpasswd
      image: example.test/debian:1
      command: [htpasswd, -Bbc, /data/htpasswd, builder, secret]
      volumeMounts: [{name: data, mountPath: /data}]
  containers:
    - name: registry
      image: example.test/debian:1
      command: [docker-registry, serve, /etc/docker/registry/config.yml]
      env:
        - {name: REGISTRY_AUTH_HTPASSWD_PATH, value: /data/htpasswd}
        - {name: REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY, value: /data}
      readinessProbe: {httpGet: {port: 5000}, periodSeconds: 2}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
