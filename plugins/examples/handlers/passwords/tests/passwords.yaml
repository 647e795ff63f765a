requests:
  - title: a new password is generated
    object: &password
      apiVersion: secrets.example.org/v1
      kind: Password
      metadata: {name: database, namespace: shop}
      spec: {length: 20}
  - title: an existing password is kept, even with another length
    object: *password
    children:
      - {apiVersion: v1, kind: Secret, metadata: {name: database, namespace: shop}, data: {password: a2VwdA==}}
