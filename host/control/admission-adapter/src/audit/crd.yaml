# The version that the CRDs of PolicyReports and ClusterPolicyReports share. Other tools write such reports too, so
# the fields that Orlop does not use are preserved.
name: v1alpha2
served: true
storage: true
additionalPrinterColumns:
  - {name: Pass, type: integer, jsonPath: .summary.pass}
  - {name: Fail, type: integer, jsonPath: .summary.fail}
  - {name: Warn, type: integer, jsonPath: .summary.warn}
  - {name: Error, type: integer, jsonPath: .summary.error}
  - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
schema:
  openAPIV3Schema:
    description: The results of checking objects against policies.
    type: object
    x-kubernetes-preserve-unknown-fields: true
    properties:
      summary:
        description: The number of results of each kind, including those that are not listed.
        type: object
        properties:
          pass: {type: integer}
          fail: {type: integer}
          warn: {type: integer}
          error: {type: integer}
          skip: {type: integer}
      results:
        description: The individual results.
        type: array
        items:
          type: object
          x-kubernetes-preserve-unknown-fields: true
          required: [policy]
          properties:
            source: {type: string, description: The tool that made the check.}
            policy: {type: string, description: The name of the policy.}
            result: {type: string, enum: [pass, fail, warn, error, skip], description: The outcome of the check.}
            message: {type: string, description: The reason for the outcome.}
            scored: {type: boolean, description: Whether the result counts towards compliance.}
            resources:
              description: References to the checked objects.
              type: array
              items: {type: object, x-kubernetes-preserve-unknown-fields: true}
            timestamp:
              description: When the result first appeared, counted from the Unix epoch.
              type: object
              required: [seconds, nanos]
              properties:
                seconds: {type: integer, format: int64}
                nanos: {type: integer, format: int32}
