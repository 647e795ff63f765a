apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Secret
metadata: {name: redis}
stringData: {REDISCLI_AUTH: secret}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: redis}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      # Redis is not PID 1, so that the signal of a crash kills it.
      shareProcessNamespace: true
      securityContext: {runAsUser: 999, fsGroup: 999, sysctls: [{name: net.ipv4.tcp_keepalive_time, value: "300"}]}
      containers:
        - name: redis
          image: example.test/debian:1
          workingDir: /data
          envFrom: [{secretRef: {name: redis}}]
          command: [redis-server, --requirepass, $(REDISCLI_AUTH), --appendonly, "yes", --appendfsync, always]
          args: [--enable-debug-command, local, --crash-log-enabled, "no"]
          resources: {limits: {memory: 128Mi}}
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: redis}}]
