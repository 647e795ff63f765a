apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hub}
rules:
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims, secrets, services], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [""], resources: [events], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hub}
subjects: [{kind: ServiceAccount, name: default}]
---
apiVersion: v1
kind: Service
metadata: {name: hub}
spec: {selector: {app: hub}, ports: [{name: proxy, port: 8000}, {name: api, port: 8081}]}
---
# The chart's scheduler writes Events like this one, without lastTimestamp. kubespawner sorts all Events of the namespace.
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: scheduled}
regarding: {kind: Pod, name: hub, namespace: jupyterhub}
eventTime: "2026-01-01T00:00:00.000000Z"
reportingController: example.com/user-scheduler
reportingInstance: user-scheduler
action: Binding
reason: Scheduled
type: Normal
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  jupyterhub_config.py: |
    c.JupyterHub.authenticator_class = "null"
    c.JupyterHub.spawner_class = "kubespawner.KubeSpawner"
    c.JupyterHub.hub_ip = "0.0.0.0"
    c.JupyterHub.hub_connect_url = "http://hub:8081"
    c.JupyterHub.services = [{"name": "test", "api_token": "acceptance-test-token"}]
    c.JupyterHub.load_roles = [
        {"name": "test", "services": ["test"], "scopes": ["admin:users", "admin:servers", "access:servers"]}
    ]
    c.ConfigurableHTTPProxy.should_start = False
    c.KubeSpawner.image = "example.test/python:1"
    c.KubeSpawner.cmd = ["jupyterhub-singleuser"]
    c.KubeSpawner.environment = {"HOME": "/home/user"}
    c.KubeSpawner.working_dir = "/home/user"
    c.KubeSpawner.cpu_guarantee = 0.5
    c.KubeSpawner.uid = 1000
    c.KubeSpawner.fs_gid = 100
    c.KubeSpawner.http_timeout = 200
    c.KubeSpawner.storage_pvc_ensure = True
    c.KubeSpawner.storage_capacity = "1Gi"
    c.KubeSpawner.volumes = [{"name": "home", "persistentVolumeClaim": {"claimName": "{pvc_name}"}}]
    c.KubeSpawner.volume_mounts = [{"name": "home", "mountPath": "/home/user"}]
---
apiVersion: v1
kind: Pod
metadata: {name: hub, labels: {app: hub}}
spec:
  terminationGracePeriodSeconds: 5
  initContainers:
    - name: proxy
      image: example.test/python:1
      restartPolicy: Always
      command: [configurable-http-proxy, --ip=0.0.0.0, --port=8000, --api-ip=127.0.0.1, --api-port=8001]
      env: [{name: CONFIGPROXY_AUTH_TOKEN, value: proxy-token}]
      startupProbe: {tcpSocket: {port: 8000}, periodSeconds: 2, failureThreshold: 100}
  containers:
    - name: hub
      image: example.test/python:1
      workingDir: /tmp
      # Without a request, Python needs minutes to start on a busy host.
      resources: {requests: {cpu: 700m}}
      command: [jupyterhub, --config=/config/jupyterhub_config.py]
      env: [{name: CONFIGPROXY_AUTH_TOKEN, value: proxy-token}]
      readinessProbe: {httpGet: {port: 8081, path: /hub/health}, periodSeconds: 2, timeoutSeconds: 10}
      volumeMounts: [{name: config, mountPath: /config}]
  volumes: [{name: config, configMap: {name: config}}]
