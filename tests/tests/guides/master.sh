# The pages that need one running master.

# The configuration file
mkdir /etc/orlop
block configure#the-configuration-file >/etc/orlop/config.yaml
orlop server --dry-run
sed -i s/tls-san/tls-sans/ /etc/orlop/config.yaml
{ orlop check || true; } | grep -F "$(block configure#the-configuration-file.2)"
rm /etc/orlop/config.yaml
mkdir policies
block configure#incomplete-files >policies/plugins.yaml
orlop server --dry-run --policies "$PWD/policies"

# A master with an audit log, a token file and encryption at rest
block access#authentication.2 >tokens.csv
block store#encryption BASE64="$(head -c 32 /dev/urandom | base64)" >encryption.yaml
printf '%s\n' "token-auth-file: $PWD/tokens.csv" "encryption-provider-config: $PWD/encryption.yaml" >/etc/orlop/config.yaml
block supervisor#the-audit-log >rule.yaml
block access#audit-logging | sed '/^rules:/r rule.yaml' >audit.yaml
start access#audit-logging.2
ready m1
eventually grep -q '"verb":"create"' /var/log/orlop/audit.log
prints 'Doe, Jane' curl -sk -H "Authorization: Bearer $(cut -d, -f1 tokens.csv)" https://127.0.0.1:6443/api/v1/secrets

# Cluster manifests. The doctor also reports problems of the real host, such as a full disk.
kubectl create namespace monitoring --dry-run=client -o yaml >monitoring.yaml
run cluster-manifests#manifests-on-the-masters:1,2
run cluster-manifests#manifests-on-the-masters:3 || [ $? = 1 ]

# Registries
echo '192.0.2.11 registry.example.org' >>/etc/hosts
run registries#certificates registry.example=registry.example.org
install -D ca.crt /etc/docker/certs.d/registry.example.org/ca.crt
echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: ":443", tls: {certificate: ca.crt, key: server.key}}}' >registry.yml
docker-registry serve registry.yml &>registry.log &
registry=$!
api() { curl -fsS --cacert ca.crt "$@"; }
eventually api https://registry.example.org/v2/

# Pushes an image with one layer.
upload() {
    local digest=sha256:$(sha256sum "$1" | cut -c-64)
    local url=$(api -X POST -i https://registry.example.org/v2/app/blobs/uploads/ | tr -d '\r' | sed -n 's/^location: //Ip')
    api -T "$1" "$url&digest=$digest"
    echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$digest\", \"size\": $(stat -c %s "$1")}"
}
tar -cf layer.tar registry.yml
cat >config.json <<END
{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"]}}
END
api -X PUT -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' https://registry.example.org/v2/app/manifests/1 \
    -d "{\"schemaVersion\": 2, \"config\": $(upload config.json config.v1+json), \"layers\": [$(upload layer.tar layer.v1.tar)]}"
prints busybox run registries#managing-images FILE=busybox.tar REFERENCE=registry.example.org/app:1

openssl genpkey -algorithm ed25519 -out key.pem
prints 'quota is active' run registries#plugins
orlop plugin delete quota
kill $registry

# Volumes
run volumes#local-storage:1,2
eventually prints UTC kubectl logs notes-0
run volumes#local-storage:3
eventually prints 'UTC.*UTC' run volumes#local-storage:4

# The dashboard and metrics
prints 'https://.*/dashboard/' run dashboard#the-dashboard
prints '"m1"' run dashboard#explaining-scheduling-decisions web-1=notes-0
prints '"step":900' run metrics#history

cd prometheus
run metrics#prometheus:1
eventually prints 'token:' kubectl -n kube-system get secret prometheus -o yaml
run metrics#prometheus:2,4 192.0.2.1=192.0.2.11
sed -i 's/scrape_interval: .*/scrape_interval: 5s/' prometheus.yaml
run metrics#prometheus:5 &>prometheus.log &
cd ..

# Backups
kubectl delete statefulset/notes pvc/data-notes-0 --wait=false
kubectl create namespace shop
sed s/notes/postgres/ docs/examples/notes.yaml | kubectl -n shop apply -f -
kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: scratch}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
END
run backups#scheduled-backups
eventually prints UTC kubectl -n shop logs postgres-0
kubectl delete pvc data-notes-0 --ignore-not-found
eventually kubectl -n shop exec postgres-0 -- sh -c 'echo saved >/data/starts'
run backups#volumes-in-use
run backups#volumes
prints 'shop/data-postgres-0: [0-9]+ bytes' run backups#take-and-check-a-backup
eventually kubectl -n shop exec postgres-0 -- rm -f /data/starts
eventually run backups#restore-volumes
eventually prints saved kubectl -n shop logs postgres-0

# The store
run store#snapshots
prints /registry/pods/shop/postgres-0 run etcd#using-etcdctl
run etcd#permissions

# Pods
kubectl run static --image=busybox --image-pull-policy=Never --dry-run=client -o yaml -- sleep 3600 >pod.yaml
run nodes#static-pods NODE=m1
kubectl apply -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: restarts}
spec:
  restartPolicy: Never
  volumes: [{name: state, emptyDir: {}}]
  containers:
  - name: main
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, "if mkdir /state/ran; then exit 42; fi"]
    volumeMounts: [{name: state, mountPath: /state}]
$(block pods#restarting-all-containers | sed 's/^/    /')
END
eventually prints Running kubectl get pod static-m1
eventually prints Completed kubectl get pod restarts

# Networking
apply services#load-balancers
kubectl create service loadbalancer shop --tcp=80
eventually prints '192\.0\.2\.2[45]' kubectl get service shop
run ingress#ingress-and-gateway-api
eventually prints 192.0.2.11 kubectl get ingress shop
{
    echo 'apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-the-ingress}
spec:
  podSelector: {}
  ingress:
  - from:'
    block ingress#networkpolicies | sed 's/^/    /'
} | kubectl create --dry-run=server -f -
run ingress#behind-a-proxy
apply clusters#add-a-pod-range
eventually prints Active kubectl get clustercidr second

kubectl apply -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gatewayclasses.gateway.networking.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: gateway.networking.k8s.io
  scope: Cluster
  names: {kind: GatewayClass, plural: gatewayclasses}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
END
eventually apply ingress#gateway-api

# Clouds. Without a provider, the API server only validates the objects.
echo none >token.txt
run clouds#connect-a-provider
for name in clouds#connect-a-provider.2 clouds#cluster-autoscaling clouds#volumes clouds#bare-metal-with-redfish; do
    block $name | sed "s/5E:0B:…/$(openssl x509 -in ca.crt -noout -fingerprint -sha256 | cut -d= -f2)/"
    echo ---
done | kubectl create --dry-run=server -f -

# Scheduler profiles and the plugin policy
orlop plugin apply guard.wasm
prints 'batch.*default-scheduler' run configure#scheduler-profiles cheap-nodes=guard
in_force() {
    local generation=$(kubectl get "$1" -o 'jsonpath={.metadata.generation}')
    eventually prints "^$generation InForce" \
        kubectl get "$1" -o 'jsonpath={.status.conditions[0].observedGeneration} {.status.conditions[0].reason}'
}
apply configure#scheduler-profiles.2 CheapNodes=Guard
in_force schedulerprofile/default-scheduler
for name in configure#the-plugin-policy configure#the-plugin-policy.2; do
    apply $name
    in_force pluginpolicy/default
done
kubectl create namespace team
run access#pod-security-standards

# What has been running in the background
eventually kubectl get namespace monitoring
eventually prints '"3"' curl -s '127.0.0.1:9090/api/v1/query?query=sum(up)'

# Certificates
openssl req -new -key server.key -subj /O=system:nodes/CN=system:node:w1 -addext subjectAltName=DNS:w1.example -out w1.csr
kubectl apply -f - <<END
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: w1}
spec:
  signerName: kubernetes.io/kubelet-serving
  usages: [digital signature, key encipherment, server auth]
  request: $(base64 -w0 w1.csr)
END
prints Pending run access#serving-certificates-of-nodes NAME=w1
eventually prints Issued kubectl get csr w1
