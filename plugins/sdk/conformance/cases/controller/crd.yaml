apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: records.dns.example.org}
spec:
  group: dns.example.org
  names: {kind: Record, plural: records}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
