apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: passwords.secrets.example.org
spec:
  group: secrets.example.org
  scope: Namespaced
  names: {kind: Password, plural: passwords}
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
          properties:
            spec:
              type: object
              default: {}
              properties:
                length: {type: integer, minimum: 16, maximum: 256, default: 32}
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
