apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: pages}
data: {index.html: first page}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  nginx.conf: |
    daemon off;
    pid /var/lib/nginx/pid;
    error_log /dev/stderr;
    events {}
    http {
      access_log /dev/stdout;
      # As many charts name the cluster's DNS.
      resolver kube-dns.kube-system.svc.cluster.local;
      server {
        listen 8080;
        root /pages;
        location /proxied {
          set $upstream web.nginx.svc.cluster.local;
          proxy_pass http://$upstream/index.html;
        }
      }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 101, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: nginx
          image: example.test/debian:1
          command: [nginx]
          ports: [{name: http, containerPort: 8080}]
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          readinessProbe: {httpGet: {port: http}, periodSeconds: 2}
          volumeMounts:
            - {name: config, mountPath: /etc/nginx/nginx.conf, subPath: nginx.conf}
            - {name: pages, mountPath: /pages}
            - {name: state, mountPath: /var/lib/nginx}
      volumes:
        - {name: config, configMap: {name: config}}
        - {name: pages, configMap: {name: pages}}
        - {name: state, emptyDir: {medium: Memory}}
