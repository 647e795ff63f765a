# The life of two releases. It runs under `orlop dev`, in a directory that contains database.yaml.
set -euxo pipefail

# fails_with PATTERN COMMAND...
fails_with() {
  if "${@:2}" >output 2>&1; then return 1; fi
  cat output
  grep -q "$1" output
}

field() { kubectl get "$1" --output "jsonpath={$2}"; }

helm create web
helm install web ./web --wait
test "$(field deployment/web .status.availableReplicas)" = 1
helm test web

helm upgrade web ./web --wait --set replicaCount=3,image.tag=2
test "$(field deployment/web .status.updatedReplicas)" = 3

fails_with 'has been rolled back' helm upgrade web ./web --reuse-values --rollback-on-failure --timeout 15s \
  --set image.tag=3 --set-string 'podAnnotations.simulation\.orlop\.dev/ready=false'
test "$(field deployment/web '.spec.template.spec.containers[0].image')" = nginx:2
test "$(field deployment/web .status.availableReplicas)" = 3

helm uninstall web --wait --cascade foreground
test -z "$(kubectl get deployments,replicasets --output name)"

# Only the legacy strategy waits for the address of a load balancer.
cp database.yaml web/templates
helm install shop ./web --wait=legacy --set service.type=LoadBalancer
test -n "$(field service/shop-web '.status.loadBalancer.ingress[0].ip')"
test "$(field pvc '.items[*].status.phase')" = 'Bound Bound'

fails_with 'pre-upgrade hooks failed' helm upgrade shop ./web --reuse-values --set migrationExitCode=1

helm uninstall shop --wait
kubectl delete pvc --all --timeout 60s
timeout 60 sh -c 'while kubectl get pv --output name | grep -q .; do sleep 1; done'
test -z "$(kubectl get pv --output name)"
