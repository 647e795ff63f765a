# Lets Orlop write one pod at a time. The API server rejects concurrent requests with status 429.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: throttle}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: throttle}
spec:
  matchingPrecedence: 50
  priorityLevelConfiguration: {name: throttle}
  rules:
    - subjects: [{kind: Group, group: {name: "system:serviceaccounts:orlop-system"}}]
      resourceRules:
        - {verbs: ["*"], apiGroups: [""], resources: [pods, pods/binding, pods/status, events], namespaces: ["*"]}
