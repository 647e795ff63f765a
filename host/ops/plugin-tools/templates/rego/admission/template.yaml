apiVersion: templates.gatekeeper.sh/v1
kind: ConstraintTemplate
metadata:
  name: trustedregistries
spec:
  crd:
    spec:
      names:
        kind: TrustedRegistries
      validation:
        openAPIV3Schema:
          type: object
          default: {}
          required: [prefixes]
          properties:
            prefixes:
              type: array
              items: {type: string, pattern: "/$"}
  targets:
    - target: admission.k8s.gatekeeper.sh
      code:
        - engine: Rego
          source:
            version: v1
            rego: |
              package trustedregistries

              violation contains {"msg": msg} if {
                some list in ["containers", "initContainers", "ephemeralContainers"]
                some container in input.review.object.spec[list]
                not strings.any_prefix_match(container.image, input.parameters.prefixes)
                msg := sprintf("the image %v must start with one of %v", [container.image, input.parameters.prefixes])
              }
