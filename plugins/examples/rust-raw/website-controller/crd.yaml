apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: websites.example.org
spec:
  group: example.org
  scope: Namespaced
  names: {plural: websites, singular: website, kind: Website, listKind: WebsiteList, shortNames: [web]}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: integer, jsonPath: .status.readyReplicas}
        - {name: Address, type: string, jsonPath: .status.address}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [page]
              properties:
                page: {type: string, minLength: 1, description: The content of the page.}
                replicas: {type: integer, minimum: 0, maximum: 10, default: 1, description: The number of web servers.}
            status:
              type: object
              properties:
                observedGeneration: {type: integer, format: int64}
                readyReplicas: {type: integer}
                address: {type: string}
