apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: records.dns.example.org
spec:
  group: dns.example.org
  scope: Namespaced
  names: {kind: Record, plural: records}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [name, type, values]
              properties:
                # The finalizer finds the RRset by its name and type, so they cannot change.
                name:
                  type: string
                  maxLength: 253
                  pattern: '^([a-z0-9_-]{1,63}\.)+[a-z0-9-]{1,63}$'
                  x-kubernetes-validations: [{rule: self == oldSelf, message: is immutable}]
                type:
                  type: string
                  enum: [A, AAAA, CNAME, MX, SRV, TXT]
                  x-kubernetes-validations: [{rule: self == oldSelf, message: is immutable}]
                ttl: {type: integer, minimum: 1, maximum: 86400, default: 300}
                values:
                  type: array
                  minItems: 1
                  maxItems: 32
                  x-kubernetes-list-type: set
                  items: {type: string, maxLength: 1024}
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
