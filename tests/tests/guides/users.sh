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

# The plugin is loaded again after a restart.
stop
daemon 'orlop server'
ready
prints 'run as alice' fails alice "${as_bob[@]}"

# Removal keeps the home.
volume=$(alice get pvc orlop-home -o 'jsonpath={.spec.volumeName}')
for id in $(run users#remove-a-user:1 | cut -d/ -f2 | cut -d: -f1); do run users#remove-a-user:2 ID="$id"; done
eventually fails alice get pods
run users#remove-a-user:3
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

# The doctor and `why` say what to do.
kubectl --kubeconfig jane.kubeconfig config set-cluster orlop --server https://127.0.0.2:6443
diagnosis=$(fails orlop doctor --kubeconfig jane.kubeconfig)
[[ $diagnosis == *--tls-san* && $diagnosis != *'Checked: .'* ]]

prints 'kubectl get events' fails orlop why deployment/web
