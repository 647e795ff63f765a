# The host's SQLite moves money between accounts, in both journal modes. The names are those of the manual's example.
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 2
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
      - name: db
        image: busybox
        imagePullPolicy: Never
        workingDir: /data
        volumeMounts: [{name: data, mountPath: /data}, {name: usr, mountPath: /host, readOnly: true}]
        command:
        - sh
        - -ec
        - |
          libraries=/host/lib/$(uname -m)-linux-gnu
          sqlite() { $libraries/ld-linux* --library-path $libraries /host/bin/sqlite3 "$@"; }
          for mode in wal delete; do
            [ ! -e $mode.ready ] || continue
            sqlite $mode.db "PRAGMA journal_mode=$mode; CREATE TABLE accounts AS
              SELECT 0 AS balance, randomblob(1000) AS note FROM generate_series(1, 2000); CREATE INDEX notes ON accounts(note)"
            update="UPDATE accounts SET note = randomblob(1000), balance = balance"
            any="WHERE rowid = (SELECT 1 + abs(random() % 2000))"
            yes "PRAGMA synchronous=0; BEGIN; $update + 1 $any; $update - 1 $any; COMMIT;" | sqlite $mode.db &
            touch $mode.ready
          done
          sleep 600
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: host}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /nonexistent}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: host, namespace: shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: '', volumeName: host}
