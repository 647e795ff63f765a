apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: certificates.acme.example.org
spec:
  group: acme.example.org
  scope: Namespaced
  names: {kind: Certificate, plural: certificates}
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
              required: [dnsNames]
              properties:
                dnsNames:
                  type: array
                  minItems: 1
                  maxItems: 10
                  x-kubernetes-list-type: set
                  items: {type: string, maxLength: 237, pattern: '^([a-z0-9-]{1,63}\.)+[a-z0-9-]{1,63}$'}
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
