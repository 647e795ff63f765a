apiVersion: test.gatekeeper.sh/v1alpha1
kind: Suite
tests:
  - name: our-registry
    template: ../../template.yaml
    constraint: ../../constraint.yaml
    cases:
      - name: trusted
        object: trusted.yaml
        assertions:
          - violations: no
      - name: untrusted
        object: untrusted.yaml
        assertions:
          - violations: 1
            message: example.net/web
