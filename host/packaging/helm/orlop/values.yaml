image:
  # A release's image is a file. Copy it to your registry, or import it on the nodes under this name.
  repository: localhost/orlop
  # The default is the chart's version.
  tag: ""
  # Pins the image, as sha256:…
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The kinds of plugins that run. Orlop gets only the permissions of the enabled ones.
controllers:
  enabled: true
admission:
  enabled: true
# Schedules the pods with `schedulerName: orlop`.
scheduler:
  enabled: false

rbac:
  # Lets Orlop write the RBAC objects of plugins itself, which is equivalent to cluster-admin.
  manageGrants: false

# The text of plugins.yaml and scheduler.yaml, for example from --set-file. Empty means the built-in policy.
policies:
  plugins: ""
  scheduler: ""

webhook:
  # The pods' port for webhooks and diagnostics. The API servers must be able to reach it.
  port: 9443
  # A CA in PEM. If it is set, the webhooks require a client certificate from it.
  clientCA: ""

# Restricts incoming connections. The lists contain NetworkPolicy peers, such as `ipBlock: {cidr: 192.0.2.0/28}`.
networkPolicy:
  enabled: false
  # Where the API servers' connections come from. Required.
  apiServers: []
  # The clients of /metrics on port 8081.
  monitoring: []

replicaCount: 2
podDisruptionBudget:
  enabled: true

# There is no CPU limit, because throttling would make plugins miss their deadlines.
resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}

# A log filter, such as `info,orlop_scheduler=debug`.
log: info
# Additional environment variables of the container.
env: []

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector:
  kubernetes.io/os: linux
tolerations: []
affinity: {}
# Replaces the default, which prefers different nodes.
topologySpreadConstraints: []
