# What plugins may do. A changed file takes effect at once; a file with a mistake is refused with a
# warning, and what was in force before stays.
apiVersion: orlop.dev/v1
kind: PluginPolicy

# Who wins. With `object`, the fields of the PluginPolicy object `default` replace those of this file. With
# `file`, or without this line, that object has no effect: say so where this file is to bind those who
# administer the cluster through its API.
precedence: object

# Whether `Plugin` objects may bring code of their own. With false only built-in plugins run, and what
# runs of others is ended: the built-in plugin of that name decides, or none.
userPlugins: true

admission:
  # The order of admission plugins, by the name in their manifest. The built-in plugins below are on
  # even if you leave them out. DenyServiceExternalIPs is built in too, and is on only if it is listed.
  order:
    - NamespaceLifecycle
    - LimitRanger
    - ServiceAccount
    - NodeRestriction
    - PodSecurity
    - Priority
    - DefaultTolerationSeconds
    - DefaultStorageClass
    - StorageObjectInUseProtection
    - PersistentVolumeClaimResize
    - RuntimeClass
    - DefaultIngressClass
    - NodeDeclaredFeatureValidator
    - PodResizeValidator
  # To turn plugins off, name them:
  #   disabled: [DefaultTolerationSeconds]
  # Whether your own admission plugins are called even if they are not listed: after the others, by name.
  userPlugins: true

# No plugin gets more than this, whatever its manifest or its object says.
limits:
  memoryBytes: 268435456
  deadlineMilliseconds: 10000

# By name: failurePolicy (Fail or Ignore; Fail where nothing is said), limits (memoryBytes,
# deadlineMilliseconds) and config.
plugins: {}

# Who must have signed the modules of `Plugin` objects. The first rule that names plugin and source
# decides; without a rule no signature is needed, and built-in plugins never need one. What runs and is
# not signed as a changed policy wants it is ended, too.
#   keys:  [{name: release, publicKey: <32 bytes in base64, or PEM>}]
#   rules: [{plugins: ["team-*"], sources: [image, file, inline], requireSignature: true, keys: [release]}]
# A module is signed by ed25519 over `orlop.dev/v1 Plugin sha256`, a zero byte, and the 32 bytes of its
# SHA-256; the signature's base64 stands in `spec.signature`, or in the annotation
# `dev.orlop.plugin.signature` of an OCI artifact.
signatures:
  keys: []
  rules: []
