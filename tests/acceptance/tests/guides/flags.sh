# Commands that start a master with other flags, and a restore.

echo '192.0.2.11 login.example.com collector api.example.com' >>/etc/hosts

remove_cluster() {
    stop
    orlop reset --kill
    rm -r /var/lib/orlop
}

start services#dual-stack
ready m1
eventually prints fd00:244: kubectl get node m1 -o 'jsonpath={.spec.podCIDRs}'

# Opening and restoring a backup. age reads its passphrase from a terminal.
head -c 32 /dev/urandom | base64 >backup.key
kubectl create configmap saved
orlop backup create /mnt/backups --key backup.key
kubectl delete configmap saved
stop
cp /mnt/backups/*.enc orlop-CLUSTER-TIME.tar.zst.enc
block backups#open-a-backup-without-orlop >commands
timeout 300 script -qec 'bash -eo pipefail commands' /dev/null <backup.key
timeout 300 script -qec 'age -d -o plain.tar.zst orlop-CLUSTER-TIME.tar.zst.enc' /dev/null <backup.key
orlop backup restore plain.tar.zst
test -s store.snap

# The master starts although neither the issuer nor the collector responds.
for name in access#authentication metrics#traces; do
    start $name
    ready m1
    kubectl get configmap saved
    stop
done

start high-availability#a-dns-name-or-an-external-load-balancer:1
ready m1
cp "$KUBECONFIG" client.kubeconfig
KUBECONFIG=client.kubeconfig run high-availability#a-dns-name-or-an-external-load-balancer:2
prints api.example.com kubectl --kubeconfig client.kubeconfig cluster-info
remove_cluster

# WireGuard
start wireguard#encrypt-pod-traffic
ready m1
eventually prints orlop-wg wg show
stop
ip address add 203.0.113.1/32 dev lo
start wireguard#add-a-worker-behind-nat:1
ready m1
host w1 192.0.2.21
on w1 ip route add 203.0.113.1 via 192.0.2.11
on w1 start wireguard#add-a-worker-behind-nat:2 TOKEN="$(orlop token create)"
ready w1
eventually kubectl get --raw /api/v1/nodes/w1/proxy/healthz
eventually prints 'latest handshake' wg show
on w1 stop
remove_cluster

# One etcd, at all three addresses. It uses the same certificate as its client.
for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd -keyout client.key -out client.crt -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3
etcd --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://10.0.0.1:2379 \
    --client-cert-auth --trusted-ca-file ca.crt --cert-file client.crt --key-file client.key &>/srv/etcd.log &
external() { etcdctl --endpoints https://10.0.0.1:2379 --cacert ca.crt --cert client.crt --key client.key "$@"; }
eventually external endpoint health
start etcd#using-an-external-etcd
ready m1
prints /m1 external get --prefix --keys-only /orlop/
