# Installs the examples, and checks them. The files MASTER.url and MASTER.pid describe the masters.

DOMAIN=shop.$ZONE
WORKLOADS=deployments,statefulsets,daemonsets

must() { "$@" || { echo "FAILED $*"; exit 1; }; }
use() { must kubectl config set-cluster "$(kubectl config get-clusters | tail -1)" --server "$(cat "$1.url")"; }
leader() { kubectl -n kube-system get lease kube-controller-manager -o 'jsonpath={.spec.holderIdentity}' | grep -o 'master-[0-9]'; }
install() { must "$ORLOP" plugin apply "$1-$version.wasm" --grant "${@:2}"; }
get() { kubectl get "$1" -o "jsonpath=$2"; }
reason() { get "$1" '{.status.conditions[?(@.type=="Ready")].reason}'; }
warnings() { kubectl events --for "$1" --types Warning; }
resolve() { dig +short @127.0.0.1 "$1.$DOMAIN" "${2-A}"; }
run() { kubectl -n pinned run pod --dry-run=server --image "$REGISTRY/$1" -o 'jsonpath={.spec.containers[0].image}'; }
chain() { get "secret/$1-tls" '{.data.tls\.crt}' | base64 -d; }
verify() { chain "$1" >chain.pem && openssl verify -CAfile root.pem -untrusted chain.pem -verify_hostname "${2-$1}.$DOMAIN" chain.pem; }

# apply GROUP KIND NAME SPEC
apply() {
  must kubectl apply -f - <<END
apiVersion: $1.example.org/v1
kind: $2
metadata: {name: $3}
spec: $4
END
}
record() { apply dns Record "$1" "{name: ${2-$1.$DOMAIN}, type: A, values: [192.0.2.1]}"; }
certificate() { apply acme Certificate "$1" "{dnsNames: [${2-$1.$DOMAIN}]}"; }

# Prints what must survive every disruption.
state() {
  get secret/database '{.metadata.uid} {.data}'
  get secret/www-tls '{.metadata.uid} {.data}'
  kubectl get $WORKLOADS -o 'jsonpath={.items[*].metadata.generation} {.items[*].spec.template}'
  resolve www
}
unchanged() { state | diff state.txt - && echo unchanged; }

# workload KIND NAME [NAMESPACE]
workload() {
  must kubectl apply -n "${3-shop}" -f - <<END
apiVersion: apps/v1
kind: $1
metadata: {name: $2, annotations: {reloader.stakater.com/auto: "true"}}
spec:
  selector: {matchLabels: {app: $2}}
  template:
    metadata: {labels: {app: $2}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - {name: main, image: busybox, imagePullPolicy: Never, command: [sleep, "9999"], envFrom: [{configMapRef: {name: settings}}]}
END
}

# Checks that every plugin handles new objects, and so has also seen the existing ones.
all_work() {
  apply secrets Password "$1" {}
  record "$1"
  certificate "$1"
  workload Deployment "$1" default
  expect Generated reason "password/$1"
  expect '^192.0.2.1 $' resolve "$1"
  expect ': OK' verify "$1"
  expect ConfigMap/settings kubectl -n default get deployment "$1" -o 'jsonpath={.metadata.annotations}'
  expect "signed:1@$DIGEST$" run signed:1
}

echo "== Installation"
version=1
use master-1
must kubectl create namespace shop
must kubectl create namespace pinned
must kubectl config set-context --current --namespace shop
must kubectl -n kube-system create secret generic powerdns --from-literal=token="$API_KEY" \
  --from-literal=header=X-API-Key --from-literal=hosts="$HOST:8443" --from-literal=plugins=dns-records
install reloader
install passwords
install dns-records --config dns-records/config.yaml --endpoint "powerdns=$POWERDNS,secret=powerdns,ca=ca.pem,timeout-seconds=60"
install certificates --config certificates/config.yaml --endpoint "acme=https://$HOST,ca=ca.pem,timeout-seconds=5"
install pin-images --namespaces pinned --registry "$REGISTRY,ca=ca.pem,timeout-seconds=5,cache-seconds=1"
for namespace in shop default; do must kubectl -n $namespace create configmap settings --from-literal=LEVEL=info; done
all_work www

echo "== A changed ConfigMap restarts each kind of workload once"
for kind in Deployment StatefulSet DaemonSet; do workload $kind "${kind,,}"; done
expect '(ConfigMap/settings.*){3}' get $WORKLOADS '{.items[*].metadata.annotations}'
expect '^$' get $WORKLOADS '{.items[*].spec.template.metadata.annotations}'
for kind in deployment statefulset daemonset; do expect LEVEL=info kubectl exec $kind/$kind -- env; done
must kubectl patch configmap settings -p '{"data": {"LEVEL": "debug"}}'
for kind in deployment statefulset daemonset; do expect LEVEL=debug kubectl exec $kind/$kind -- env; done
expect '^([^ ]+ ){6}$' kubectl get replicasets,controllerrevisions -o name

echo "== Records of other owners are neither replaced nor deleted"
for disabled in false true; do
  name=manual-$disabled
  expect 204 powerdns PATCH /zones/$ZONE. '{"rrsets": [{"name": "'$name.$DOMAIN'.", "type": "A", "ttl": 60,
    "changetype": "REPLACE", "records": [{"content": "192.0.2.99", "disabled": '$disabled'}]}]}'
  record $name
  expect Conflict reason record/$name
done
record second www.$DOMAIN
expect Conflict reason record/second
record foreign www.blog.$ZONE
expect Forbidden reason record/foreign
must kubectl delete record manual-false manual-true second foreign --timeout 60s
expect '(192.0.2.99.*){2}' powerdns GET /zones/$ZONE.
expect '^192.0.2.1 $' resolve www
expect immutable kubectl patch record www --type merge -p '{"spec": {"type": "TXT"}}'

echo "== New names are validated, and the challenges are removed"
certificate www "www.$DOMAIN, alias.$DOMAIN"
expect ': OK' verify www alias
expect '^www$' get records '{.items[*].metadata.name}'
expect '^$' resolve _acme-challenge.alias TXT
apply secrets Password database '{length: 48}'
expect '^.{64}$' get secret/database '{.data.password}'
state >state.txt

echo "== A slow request does not delay other objects"
stop $proxy
start_proxy 'if ($args ~ stuck) { limit_rate 1; }'
record stuck
expect dns.example.org/rrset get record/stuck '{.metadata.finalizers}'
record quick
expect Published reason record/quick
expect '^$' reason record/stuck
stop $proxy
start_proxy
expect Published reason record/stuck
must "$ORLOP" plugin grant dns-records --endpoint "powerdns=$POWERDNS,secret=powerdns,ca=ca.pem,timeout-seconds=5"

# outage NAME MESSAGE [DIRECTIVE]: without a directive, the servers are unreachable.
outage() {
  echo "== The endpoints are $1"
  # The leader creates the Job's pods, and only a request through the same master clears its endpoint's status.
  use "$(leader)"
  record "$1"
  expect Published reason "record/$1"
  certificate "$1"
  expect ': OK' verify "$1"
  expect '^$' resolve "_acme-challenge.$1" TXT
  stop $proxy
  [ $# = 2 ] || start_proxy "$3"

  must kubectl delete record "$1" --wait=false
  certificate "$1" "new-$1.$DOMAIN"
  must kubectl annotate record www --overwrite "outage=$1"
  must kubectl -n pinned create job "$1" --image "$REGISTRY/unsigned:$1"
  for object in record/www "record/$1" "certificate/$1"; do expect "$2" warnings "$object"; done
  expect "FailedCreate.*($2)" kubectl -n pinned events --for "job/$1"
  for plugin in dns-records certificates pin-images; do expect "$2" "$ORLOP" plugin status $plugin; done
  expect dns.example.org/rrset get "record/$1" '{.metadata.finalizers}'
  expect '^192.0.2.1 $' resolve "$1"
  expect ': OK' verify "$1"
  expect unchanged unchanged

  # A decision that needs no endpoint is still made.
  record "foreign-$1" www.blog.$ZONE
  expect Forbidden reason "record/foreign-$1"

  must kubectl -n pinned delete job "$1"
  [ $# = 2 ] || stop $proxy
  start_proxy
  expect NotFound kubectl get record "$1"
  expect '^$' resolve "$1"
  expect ': OK' verify "$1" "new-$1"
  expect Published reason record/www
  expect "signed:1@$DIGEST$" run signed:1
  for plugin in dns-records certificates pin-images; do
    expect '^Active$' get plugin/$plugin '{.status.state}{.status.endpoints[*]}'
  done
}
outage down 'Connection refused'
outage slow 'did not respond within' 'limit_rate 1;'
outage garbled 'the response is not a|sent an invalid' 'return 200 "{}";'

echo "== Reload"
version=2
expect "unsigned:1@$DIGEST$" run unsigned:1
jq -Rs '{publicKeys: [.]}' cosign.pub >keys.json
install pin-images --config keys.json
expect 'not signed by a trusted key' run unsigned:1
for plugin in reloader passwords dns-records certificates; do install $plugin; done
expect '(second.*){3}' get crds '{.items[*].spec.names.categories[*]}'
all_work reloaded
expect unchanged unchanged

echo "== The leader fails during an order"
stop $proxy
start_proxy 'if ($uri ~ finalize) { return 502; }'
certificate interrupted
expect 'status 502' warnings certificate/interrupted
orders=$(grep -c 'Added order' pebble.log)
leader=$(leader)
must kill -KILL "$(cat "$leader.pid")"
if [ "$leader" = master-1 ]; then use master-2; else use master-1; fi
stop $proxy
start_proxy
expect ': OK' verify interrupted
expect "^$orders $" grep -c 'Added order' pebble.log
all_work failover
expect unchanged unchanged

echo "== A failed validation is reported"
# Pebble asks a port on which no DNS server listens.
stop $pebble
start_pebble 86400 5353
certificate rejected
expect 'OrderFailed.*TXT' warnings certificate/rejected
expect '^$' resolve _acme-challenge.rejected TXT

echo "== Renewal"
stop $pebble
start_pebble 45
certificate short
expect ': OK' verify short
cp chain.pem first.pem
renewed() { verify short && cmp chain.pem first.pem; }
expect ': OK.*differ' renewed

echo "== Deletion keeps the data"
must kubectl delete password/database certificate/www
expect NotFound kubectl get secret www-acme
expect unchanged unchanged
