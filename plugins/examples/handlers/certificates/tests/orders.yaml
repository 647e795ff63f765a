# The keys were generated for these tests.
config: {acceptTerms: true}
now: 1798848000000
https:
  - {url: /directory, json: {newNonce: /nonce, newAccount: /accounts, newOrder: /orders}}
  - {method: HEAD, url: /nonce, headers: {replay-nonce: first}}
  - {method: POST, url: /accounts, repeatable: true, headers: {replay-nonce: second, location: /accounts/1}}
requests:
  - title: a pending challenge becomes a Record
    object: &certificate
      apiVersion: acme.example.org/v1
      kind: Certificate
      metadata: {name: www, namespace: shop, generation: 1}
      spec: {dnsNames: [www.shop.apps.example.org]}
      status: {order: /orders/1, orderGeneration: 1}
    children: &keys
      - &secret
        apiVersion: v1
        kind: Secret
        metadata: {name: www-acme, namespace: shop}
        data:
          account.key: LS0tLS1CRUdJTiBFQyBQUklWQVRFIEtFWS0tLS0tCk1IY0NBUUVFSU5nci92cVZCQWNkY0JQUVMwMVJRdUlsbFk5eW9wNHFnRHF1M3JhV3ozQnFvQW9HQ0NxR1NNNDkKQXdFSG9VUURRZ0FFckxvMXY3L2xVZWpHb2R5NVA1T2dMcjZMQk5Kb0VyNGJobFhFYXpHRXFrS1dZWTlyb3NjMwpyYkZSTEtxRlVrQlUyRjVld0hIWGZYaVBHY2NUcHdkN1hRPT0KLS0tLS1FTkQgRUMgUFJJVkFURSBLRVktLS0tLQo=
          next.key: LS0tLS1CRUdJTiBFQyBQUklWQVRFIEtFWS0tLS0tCk1IY0NBUUVFSU42eXNvbVJBUnY3QUdPRVJYVHB5Yk8ybzc4WVA0QUZ3dzl0QytFSlI5RHZvQW9HQ0NxR1NNNDkKQXdFSG9VUURRZ0FFeE5zNWRNMEJXaVVqK0dtMnk5MllkYUM0emFFaS9xY1dSRzBjaVViK0ZYS2xCcUlBZDlhdQpIZm5ZVjlRZ3dlL3RHallkL0ZtOFpRUHZPZkllR2FLU3NRPT0KLS0tLS1FTkQgRUMgUFJJVkFURSBLRVktLS0tLQo=
    https:
      - {method: POST, url: /orders/1, repeatable: true, json: {status: pending, authorizations: [/authz/1]}}
      - method: POST
        url: /authz/1
        repeatable: true
        json: {identifier: {value: www.shop.apps.example.org}, challenges: [{type: dns-01, status: pending, token: abc}]}
  - title: an invalid order is retried later
    object: *certificate
    children: *keys
    https: [{method: POST, url: /orders/1, repeatable: true, json: {status: invalid}}]
  - title: an invalid response changes no children
    object: *certificate
    children: *keys
    https: [{url: /directory, json: {}}]
  - title: a current certificate is kept until its renewal
    object: *certificate
    children:
      - *secret
      - apiVersion: v1
        kind: Secret
        metadata: {name: www-tls, namespace: shop}
        data:
          tls.key: LS0tLS1CRUdJTiBFQyBQUklWQVRFIEtFWS0tLS0tCk1IY0NBUUVFSU42eXNvbVJBUnY3QUdPRVJYVHB5Yk8ybzc4WVA0QUZ3dzl0QytFSlI5RHZvQW9HQ0NxR1NNNDkKQXdFSG9VUURRZ0FFeE5zNWRNMEJXaVVqK0dtMnk5MllkYUM0emFFaS9xY1dSRzBjaVViK0ZYS2xCcUlBZDlhdQpIZm5ZVjlRZ3dlL3RHallkL0ZtOFpRUHZPZkllR2FLU3NRPT0KLS0tLS1FTkQgRUMgUFJJVkFURSBLRVktLS0tLQo=
          tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJtVENDQVQrZ0F3SUJBZ0lVYWFLVzVDeGtlckxLSEh2SkpMNE5UMkl2WkdVd0NnWUlLb1pJemowRUF3SXcKRHpFTk1Bc0dBMVVFQXd3RWRHVnpkREFlRncweU56QXhNREV4TlRJek1qRmFGdzB5TnpBME1ERXhOVEl6TWpGYQpNQTh4RFRBTEJnTlZCQU1NQkhSbGMzUXdXVEFUQmdjcWhrak9QUUlCQmdncWhrak9QUU1CQndOQ0FBVEUyemwwCnpRRmFKU1A0YWJiTDNaaDFvTGpOb1NMK3B4WkViUnlKUnY0VmNxVUdvZ0IzMXE0ZCtkaFgxQ0RCNyswYU5oMzgKV2J4bEErODU4aDRab3BLeG8za3dkekFkQmdOVkhRNEVGZ1FVWVpaYURReWRDUlAvU3JkbFlpeEEzc3JJMTR3dwpId1lEVlIwakJCZ3dGb0FVWVpaYURReWRDUlAvU3JkbFlpeEEzc3JJMTR3d0R3WURWUjBUQVFIL0JBVXdBd0VCCi96QWtCZ05WSFJFRUhUQWJnaGwzZDNjdWMyaHZjQzVoY0hCekxtVjRZVzF3YkdVdWIzSm5NQW9HQ0NxR1NNNDkKQkFNQ0EwZ0FNRVVDSUFVWDZKRzNKVmpqZEF6aGNySHB2SWw1UkppOVhudTFOaHZNZy9hSXVIMFFBaUVBL0s4SgpmUnFKT3IwdGtzVFdnQnhsRElmcFhwRk5MU0hTTmtTdExYUVY4Qk09Ci0tLS0tRU5EIENFUlRJRklDQVRFLS0tLS0K
