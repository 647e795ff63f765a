# The procedures of the backup guide, with PostgreSQL under writes. The file `postgresql` names its installation.
prefix=$(<postgresql)

cat >shop.yaml <<END
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {clusterIP: 10.96.0.54, selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {role: database}
      volumes:
      - {name: postgresql, hostPath: {path: $prefix}}
      - {name: libraries, hostPath: {path: /usr/lib}}
      - {name: loader, hostPath: {path: $(realpath /lib64 2>/dev/null || echo /usr/lib)}}
      - {name: users, hostPath: {path: /etc/passwd}}
      containers:
      - name: postgres
        image: busybox
        imagePullPolicy: Never
        securityContext: {runAsUser: 65534}
        env: [{name: PGDATA, value: /data/pg}, {name: PATH, value: "$prefix/bin:/bin:/usr/bin"}]
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: postgresql, mountPath: $prefix, readOnly: true}
        - {name: libraries, mountPath: /lib, readOnly: true}
        - {name: loader, mountPath: /lib64, readOnly: true}
        - {name: users, mountPath: /etc/passwd, readOnly: true}
        command:
        - sh
        - -ec
        - |
          if [ ! -e /data/pg/PG_VERSION ]; then
            echo 'a new database'
            initdb --no-sync --username=postgres --locale=C >/dev/null
            echo 'host all all all trust' >>/data/pg/pg_hba.conf
          fi
          exec postgres -h '*' -k /dev/shm -c shared_buffers=16MB -c timezone=UTC0 -c log_timezone=UTC0
END

sql() { PGCONNECT_TIMEOUT=2 timeout 20 "$prefix/bin/psql" -h 10.96.0.54 -U postgres -qAtc "$1"; }

# Inserts rows until the file `enough` exists, and lists those that the database has acknowledged.
write() {
    local n
    for n in $(seq 5000); do
        [ ! -e enough ] || break
        sql 'insert into orders default values returning id' >>acknowledged 2>/dev/null || true
        sleep 0.05
    done
}
has_acknowledged() { [ "$(wc -l <acknowledged)" -ge "$1" ]; }
start_writing() {
    local before=$(wc -l <acknowledged)
    rm -f enough
    write &
    writer=$!
    eventually has_acknowledged $((before + 10))
}
stop_writing() {
    touch enough
    wait $writer
}

# has_rows FILE: the database has every row in the file, and has never started empty.
has_rows() {
    eventually sql 'select 1'
    sql 'select id from orders' | sort >present
    [ -z "$(sort "$1" | comm -23 - present)" ]
    [[ $(kubectl -n shop logs postgres-0) != *'a new database'* ]]
}

prepare() {
    mkdir -p /srv/nas /mnt/backups /etc/orlop
    mount --bind /srv/nas /mnt/backups
    orlop image import busybox.tar
}

# worker NAME ADDRESS MASTER TOKEN
worker() {
    host "$1" "$2"
    on "$1" prepare
    on "$1" daemon "orlop agent --server https://$3:6443 --token $4 --node-label role=database"
}

# The first site
prepare
run backups#scheduled-backups
cp /etc/orlop/backup.key /srv/safe.key
start backups#scheduled-backups.2
ready m1
worker old-worker 192.0.2.21 192.0.2.11 "$(orlop token create)"
ready old-worker

kubectl create namespace shop
kubectl -n shop apply -f shop.yaml
eventually sql 'create table orders (id serial primary key)'
touch acknowledged

# A deleted namespace, with its manifests
start_writing
kubectl delete namespace shop
stop_writing
eventually prints 'shop/data-postgres-0 +Deleted' run backups#recover-a-deleted-namespace
eventually run backups#recover-a-deleted-namespace.2
run backups#recover-a-deleted-namespace.3
has_rows acknowledged

# A deleted namespace, without them. The rows after the backup come from the node.
start_writing
prints 'volume shop/data-postgres-0: [0-9]+ bytes' run backups#take-and-check-a-backup
eventually has_acknowledged $(($(wc -l <acknowledged) + 5))
kubectl delete namespace shop
stop_writing
eventually prints Deleted orlop volume undelete
stop
# The schedule may have taken another backup since the deletion.
for backup in $(ls -r /mnt/backups/*.enc); do
    ls "$backup".volume-* >/dev/null 2>&1 && break
    rm "$backup"
done
run backups#restore
start backups#scheduled-backups.2
ready m1
has_rows acknowledged

# The loss of all machines
start_writing
cp acknowledged before-backup
orlop backup create /mnt/backups --key /etc/orlop/backup.key
on old-worker orlop stop --kill
orlop stop --kill
stop_writing
ip link set to-old-worker down

# The second site has another subnet.
connect() {
    ip link set lo up
    ip address add "$1/24" dev eth0
    ip link set eth0 up
    ip route add default via 198.51.100.254
}
host new-master 198.51.100.11
on new-master prepare
on new-master cp /srv/safe.key /etc/orlop/backup.key
on new-master run backups#recover-from-the-loss-of-all-machines
on new-master start backups#recover-from-the-loss-of-all-machines.2
on new-master ready new-master
on new-master run backups#recover-from-the-loss-of-all-machines.3 old-master=m1
worker worker-1 198.51.100.21 198.51.100.11 "$(on new-master orlop token create)"
on new-master ready worker-1
# Only the worker has the label that the pod needs.
on new-master prints 'restored on worker-1' run backups#recover-from-the-loss-of-all-machines.4
on new-master has_rows before-backup
# The doctor also reports problems of the real host, such as a full disk.
on new-master run backups#recover-from-the-loss-of-all-machines.5 >doctor.txt || [ $? = 1 ]
[[ $(<doctor.txt) != *'[volume'* ]]

# Moving a volume
on new-master kubectl apply -f docs/examples/notes.yaml
on new-master kubectl patch statefulset notes -p '{"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": "new-master"}}}}}'
on new-master kubectl delete pod notes-0 --ignore-not-found
on new-master eventually kubectl exec notes-0 -- sh -c 'echo moved >/data/starts'
on new-master kubectl patch statefulset notes --type=json -p '[{"op": "remove", "path": "/spec/template/spec/nodeSelector"}]'
on new-master prints 'is on worker-1' run volumes#move-a-volume-to-another-node
on new-master eventually prints moved kubectl logs notes-0
on new-master prints worker-1 kubectl get pod notes-0 -o wide

# Immediate erasure
on new-master run volumes#deleted-volumes
on new-master kubectl delete statefulset/notes pvc/data-notes-0
on new-master eventually prints '^shop\s*$' kubectl get pv -o 'jsonpath={..claimRef.namespace}'
[[ $(on new-master orlop volume undelete) != *Deleted* ]]

on worker-1 orlop stop --kill
on new-master orlop stop --kill
