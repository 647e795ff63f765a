# Users with their own UIDs and home directories.

daemon 'orlop server'
ready m1
orlop image import busybox.tar
sed -i '/^alice:/d' /etc/passwd
echo 'alice:x:2001:2001::/mnt/home/alice:/bin/sh' >>/etc/passwd
install -d -o 2001 -g 2001 -m 700 /mnt/home/alice

apply users#prepare-a-queue
run users#add-a-user
run users#add-a-user.2
run users#change-or-renew-a-user
test ! -e bob.kubeconfig

alice() { kubectl --kubeconfig renewed.kubeconfig "$@"; }
bob() { kubectl --as bob@example.org -n bob "$@"; }
fails() { ! "$@" 2>&1; }
pod=(--image=busybox --image-pull-policy=Never --restart=Never)
as_bob=(run other "${pod[@]}" --overrides '{"spec": {"securityContext": {"runAsUser": 2002}}}')

# The identity and the home
alice run first "${pod[@]}" -- sh -c 'touch ~/result; id'
eventually prints 'uid=2001\(alice\) gid=2001 groups=.*3000,3001' alice logs first
prints '^2001:2001' stat -c %u:%g /mnt/home/alice/result
prints 'run as alice' fails alice "${as_bob[@]}"
prints 'only with its namespace' fails alice delete pvc orlop-home

# A missing home is not created.
bob run first "${pod[@]}" -- true
eventually prints '/mnt/home/bob is not a directory' bob get events
test ! -e /mnt/home/bob

# Without the queue's file systems, a job lacks the host's data, and its user is warned.
mkdir /mnt/data /mnt/software /mnt/unmounted
for disk in data software; do mount -t tmpfs -o mode=755 $disk /mnt/$disk; done
mount --make-shared /mnt/data
install -d -o 2002 /mnt/data/{reads,auto}
install -d -o 2001 /mnt/data/work
seq 5 >/mnt/data/reads/a.txt
chmod 777 /mnt/software
mount -o remount,bind,ro /mnt/software

queue() { KUBECONFIG=$PWD/renewed.kubeconfig env -C "${from:-/mnt/home/alice}" orlop queue "$@"; }
submit() { queue submit --export NONE --wait --parsable --wrap "$1"; }
name() { kubectl patch batchqueue "$1" --type=merge -p "{\"spec\": {\"fileSystems\": $2}}"; }
clean='cd /mnt/data/work && echo entered; rm -f ./*.tmp'
submit "$clean" 2>said
prints 'sees only /mnt/home/alice and its image, not .*/mnt' cat said

# She inherits them from a parent queue. They can contain her home and her projects.
kubectl apply -f - <<<'{"apiVersion": "orlop.dev/v1", "kind": "BatchQueue", "metadata": {"name": "site"}}'
kubectl patch batchqueue lab --type=merge -p '{"spec": {"parent": "site"}}'
run users#file-systems-and-software lab=site data=mnt/data scratch=mnt/home opt/software=mnt/software
orlop queue add-user alice --projects /mnt/data/work
touch /mnt/{data/work,home/alice}/a.tmp
job=$(submit "wc -l </mnt/data/reads/a.txt >count; $clean")
prints '^5' cat /mnt/home/alice/count
test -e /mnt/home/alice/a.tmp -a ! -e /mnt/data/work/a.tmp
prints 'Sees: +/mnt/home/alice, /mnt/data, /mnt/home, /mnt/software and' queue explain "$job"
from=/mnt/data/work submit '! touch ../reads/b && ! touch /mnt/software/b && touch mine'
prints '^2001' stat -c %u /mnt/data/work/mine
prints '^5' queue shell --export NONE grep -c . /mnt/data/reads/a.txt </dev/null

# A running job sees what the node mounts later, as an automounter does.
submit 'touch started; until [ -e /mnt/data/auto/file ]; do sleep 0.1; done' &
eventually test -e /mnt/home/alice/started
mount -t tmpfs auto /mnt/data/auto
touch /mnt/data/auto/file
wait $!

# A PVC that she deletes comes back, and a namespace without a fixed UID gets none.
kubectl create namespace plain
kubectl label namespace plain orlop.dev/queue=lab
claim=pvc/orlop-fs-2f6d6e742f64617461
deleted=$(alice get $claim -o 'jsonpath={.metadata.uid}')
alice delete $claim --wait=false
is_replaced() { alice get $claim -o 'jsonpath={.metadata.uid}' | grep -v "$deleted"; }
eventually is_replaced
submit 'test -e /mnt/data/reads/a.txt'
test -z "$(kubectl -n plain get pvc -o name)"

# A node that has not mounted one does not run the job. The queue's own list replaces its parent's.
name lab '["/mnt/unmounted"]'
job=$(queue submit --export NONE --parsable --wrap true)
eventually prints '/mnt/unmounted is not mounted' alice get events
queue cancel "$job"

# Only root's links are followed, and not to a system directory.
refuses() {
    job=$(queue submit --export NONE --parsable --wrap true)
    eventually prints "FailedMount.*$1" alice get events
    queue cancel "$job"
}
ln -s data/reads /mnt/reads
ln -s /etc /mnt/system
name lab '["/mnt/reads"]'
submit 'test -e /mnt/reads/a.txt'
name lab '["/mnt/system"]'
refuses 'overlaps the system directory /etc'

name lab '[]'
mv /mnt/data/{work,old}
ln -s reads /mnt/data/work
chown -h 2001 /mnt/data/work
refuses '/mnt/data/work is a symbolic link'
eventually prints '^0' sh -c 'kubectl get pv,pvc -A -o name | grep -c orlop-fs- || true'

# The plugin is loaded again after a restart.
stop
daemon 'orlop server'
ready
prints 'run as alice' fails alice "${as_bob[@]}"

# Removal keeps the home.
volume=$(alice get pvc orlop-home -o 'jsonpath={.spec.volumeName}')
run users#remove-a-user
eventually prints 'logged in' fails alice get pods
eventually prints NotFound fails kubectl get pv "$volume"
test -e /mnt/home/alice/result

# Without enforcement, a new user gets no permissions.
kubectl patch plugin user-identity --type=merge -p '{"spec": {"enabled": false}}'
eventually prints Disabled kubectl get plugin user-identity
prints 'no permissions were granted' fails orlop queue add-user alice
prints NotFound fails kubectl -n alice get rolebinding orlop-user

# A user without a queue
run access#add-a-user MASTER=192.0.2.11
kubectl --kubeconfig jane.kubeconfig create configmap notes
prints Forbidden fails kubectl --kubeconfig jane.kubeconfig -n default get pods
openssl x509 -in jane.crt -checkend $((364 * 86400))
prints 'delete the ServiceAccount' fails orlop certs revoke --user system:serviceaccount:team:default
orlop certs revoke --user jane
prints 'logged in' fails kubectl --kubeconfig jane.kubeconfig get configmaps

# The doctor and `why` say what to do.
kubectl --kubeconfig jane.kubeconfig config set-cluster orlop --server https://127.0.0.2:6443
diagnosis=$(fails orlop doctor --kubeconfig jane.kubeconfig)
[[ $diagnosis == *--tls-san* && $diagnosis != *'Checked: .'* ]]

prints 'kubectl get events' fails orlop why deployment/web
