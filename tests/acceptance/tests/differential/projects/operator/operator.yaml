apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: poolers.differential.example}
spec:
  group: differential.example
  scope: Namespaced
  names: {plural: poolers, kind: Pooler, shortNames: [pool], categories: [all]}
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
      additionalPrinterColumns: [{name: Replicas, type: integer, jsonPath: .spec.replicas}]
      schema:
        openAPIV3Schema:
          type: object
          properties:
            status: {type: object, properties: {replicas: {type: integer}}}
            spec:
              type: object
              required: [pool]
              x-kubernetes-validations: [{rule: "!has(self.replicas) || self.replicas < 100000", message: too many}]
              properties:
                replicas: {type: integer, format: int32, minimum: 0, default: 1}
                pool: {type: object, properties: {mode: {type: string, enum: [session, transaction], default: session}}}
                note: {type: string, nullable: true, maxLength: 20}
                port: {x-kubernetes-int-or-string: true}
                size: {type: integer, format: uint16}
                parameters: {type: object, additionalProperties: {type: string}}
                selector: {type: object, additionalProperties: {type: string}, x-kubernetes-map-type: atomic}
                extra: {type: object, x-kubernetes-preserve-unknown-fields: true}
                hooks: {type: array, items: {type: object}, x-kubernetes-preserve-unknown-fields: true}
                args: {type: array, items: {type: string}}
                tags: {type: array, items: {type: string, pattern: "^[a-z]"}, x-kubernetes-list-type: set}
                users:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name]
                    properties: {name: {type: string}, role: {type: string}, limit: {type: integer, default: 10}}
---
apiVersion: differential.example/v1
kind: Pooler
metadata: {name: main, labels: {differential.orlop.dev/sequences: "", tier: any}}
spec:
  replicas: 2
  pool: {}
  note: any
  port: 5432
  parameters: {a: any, b: any}
  selector: {a: any, b: any}
  extra: {nested: {a: 1, b: [any]}, flag: true}
  args: [any, x]
  tags: [any, x]
  users: [{name: a, role: any}, {name: b, limit: 1}]
