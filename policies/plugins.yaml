# The plugin policy. The server reloads this file when it changes. An invalid file is rejected with a warning, and
# the previous version stays in effect.
apiVersion: orlop.dev/v1
kind: PluginPolicy

# With `object`, the fields of the PluginPolicy object `default` override those in this file. With `file`, or
# without this line, that object has no effect. Use that if cluster administrators must not be able to override
# this file through the API.
precedence: object

# Whether `Plugin` objects can supply their own code. With false, only built-in plugins run. A running custom
# plugin is stopped, and replaced by the built-in plugin of the same name if there is one.
userPlugins: true

admission:
  # The order of admission plugins, by the name of their object or manifest. The built-in plugins below are enabled
  # even if you omit them. DenyServiceExternalIPs is also built in, and is enabled only if it is listed.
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
    - UserIdentity # loaded once `orlop queue add-user` has created its Plugin object
  # To disable plugins, list them:
  #   disabled: [DefaultTolerationSeconds]
  # Whether custom admission plugins are called even if they are not listed. They run after the others, in order
  # of name.
  userPlugins: true

# Upper limits for all plugins, regardless of their manifests and objects.
limits:
  memoryBytes: 268435456
  deadlineMilliseconds: 10000

# Settings for each plugin, by name: failurePolicy (Fail, the default, or Ignore), limits (memoryBytes,
# deadlineMilliseconds) and config.
plugins: {}

# Signature requirements for the modules of `Plugin` objects. The first rule that matches the plugin and its
# source applies. Without a matching rule no signature is needed, and built-in plugins never need one. A running
# plugin that does not satisfy a changed policy is stopped.
#   keys:  [{name: release, publicKey: <32 bytes in base64, or PEM>}]
#   rules: [{plugins: ["team-*"], sources: [image, file, inline], requireSignature: true, keys: [release]}]
# The signature is Ed25519 over `orlop.dev/v1 Plugin sha256`, a zero byte, and the 32 bytes of the module's
# SHA-256. It is stored in base64 in `spec.signature`, or in the annotation `dev.orlop.plugin.signature` of an OCI
# artifact.
signatures:
  keys: []
  rules: []
