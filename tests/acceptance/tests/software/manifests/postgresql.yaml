apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {password: secret}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      # The user nobody, with a volume that is writable only through fsGroup.
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 2000, fsGroupChangePolicy: OnRootMismatch}
      containers:
        - name: postgres
          image: example.test/debian:1
          env:
            - {name: PGDATA, value: /data/pg}
            - {name: PGDATABASE, value: postgres}
            - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
          command:
            - bash
            - -ec
            - |
              if [ ! -e $PGDATA/PG_VERSION ]; then
                if [ $HOSTNAME = db-0 ]; then
                  initdb --no-sync --auth-host=scram-sha-256 --pwfile=/secret/password
                  echo 'host replication all samenet scram-sha-256' >> $PGDATA/pg_hba.conf
                else
                  until pg_basebackup -h db-0.db -D $PGDATA -R --checkpoint=fast --no-sync; do sleep 1; done
                fi
              fi
              chmod 700 $PGDATA
              exec postgres -h '*' -k /tmp -c jit=off -c wal_receiver_timeout=10s
          readinessProbe: {exec: {command: [pg_isready, -h, /tmp]}, periodSeconds: 3, timeoutSeconds: 10}
          volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret}]
      volumes: [{name: secret, secret: {secretName: db, defaultMode: 0440}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
