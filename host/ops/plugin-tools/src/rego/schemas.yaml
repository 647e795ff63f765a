# The supported fields of Gatekeeper's objects, as structural schemas of their `spec`.
definitions:
  - &string {type: string}
  - &strings {type: array, items: *string, default: []}
  - &anything {x-kubernetes-preserve-unknown-fields: true}
  - &wildcard {type: string, pattern: '^\*?[-:.a-z0-9]*\*?$'}
  - &wildcards {type: array, items: *wildcard, default: []}
  - &selector
    type: object
    properties:
      matchLabels: {type: object, additionalProperties: *string}
      matchExpressions:
        type: array
        items: {type: object, required: [key, operator], properties: {key: *string, operator: *string, values: *strings}}
  - &gvks
    type: array
    items: {type: object, required: [version, kind], properties: {group: *string, version: *string, kind: *string}}

ConstraintTemplate:
  type: object
  required: [crd, targets]
  properties:
    crd:
      type: object
      properties:
        spec:
          type: object
          properties:
            names: {type: object, properties: {kind: *string, shortNames: *strings}}
            validation: {type: object, properties: {legacySchema: {type: boolean}, openAPIV3Schema: *anything}}
    targets:
      type: array
      minItems: 1
      maxItems: 1
      items:
        type: object
        required: [target]
        properties:
          target: {type: string, enum: [admission.k8s.gatekeeper.sh]}
          rego: *string
          libs: *strings
          operations: &operations {type: array, default: [], items: {type: string, enum: [CREATE, UPDATE, DELETE, CONNECT, "*"]}}
          code:
            type: array
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [engine]
            items: {type: object, required: [engine, source], properties: {engine: *string, source: *anything}}

# The template adds `parameters`.
Constraint:
  type: object
  default: {}
  properties:
    enforcementAction: {type: string, default: deny, enum: [deny, warn, dryrun, scoped]}
    scopedEnforcementActions:
      type: array
      items:
        type: object
        required: [action, enforcementPoints]
        properties:
          action: {type: string, enum: [deny, warn, dryrun]}
          enforcementPoints:
            type: array
            minItems: 1
            items:
              type: object
              required: [name]
              properties:
                name:
                  type: string
                  enum: [validation.gatekeeper.sh, audit.gatekeeper.sh, gator.gatekeeper.sh, vap.k8s.io, "*"]
    match: &match
      type: object
      default: {}
      properties:
        kinds: {type: array, items: {type: object, properties: {apiGroups: *strings, kinds: *strings}}}
        scope: {type: string, enum: [Cluster, Namespaced, "*"]}
        namespaces: *wildcards
        excludedNamespaces: *wildcards
        labelSelector: *selector
        namespaceSelector: *selector
        name: *wildcard
        # Without ExpansionTemplates, no object is generated, and these two are equal.
        source: {type: string, enum: [All, Original]}

# The field `custom` in the annotation of a Rego file.
Annotation:
  type: object
  properties:
    matchers: *match
    enforcement: {type: string, default: deny, enum: [deny, warn, dryrun]}
    operations: *operations
    policy:
      type: object
      properties:
        mode: {type: string, enum: [deny, warn]}
        workloads: {type: string, enum: [warn, deny, ignore]}
        existingViolations: {type: string, enum: [deny, allow]}
        failurePolicy: {type: string, enum: [fail, ignore]}
        namespaces: {type: array, items: *string}
        exemptNamespaces: {type: array, items: *string}
        namespaceSelector: *string
        objectSelector: *string
    parameters: {type: object, default: {}, additionalProperties: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    annotations: {type: object, additionalProperties: *string}
    labels: {type: object, additionalProperties: *string}

Config:
  type: object
  default: {}
  properties:
    sync: {type: object, properties: {syncOnly: *gvks}}
    validation: {type: object, x-kubernetes-preserve-unknown-fields: true}
    readiness: {type: object, x-kubernetes-preserve-unknown-fields: true}
    match:
      type: array
      items:
        type: object
        properties:
          excludedNamespaces: *wildcards
          processes: {type: array, items: {type: string, enum: [webhook, audit, sync, mutation-webhook, "*"]}}

SyncSet:
  type: object
  properties: {gvks: *gvks}
