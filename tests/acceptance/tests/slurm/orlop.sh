# Starts an Orlop with three nodes, and defines what the cases do on it.

daemon 'orlop server'
ready m1
orlop image import "$(<image-path)"
for number in 1 2; do
    host w$number 192.0.2.2$number
    on w$number orlop image import "$(<image-path)"
    on w$number daemon "orlop agent --server https://192.0.2.11:6443 --token $(orlop token create)"
done
ready w1 w2

A100_NODE=m1 T4_NODE=w1 CPU_NODE=w2
kubectl label node m1 gpu=a100 network=ib
kubectl label node w1 gpu=t4 network=ib
for node in m1 w1; do
    kubectl patch node $node --subresource=status --type=merge \
        -p '{"status": {"capacity": {"nvidia.com/gpu": "4"}, "allocatable": {"nvidia.com/gpu": "4"}}}'
done
kubectl create priorityclass urgent --value 1000000

kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec:
  defaultImage: example.test/modules:1
  defaultTimeLimit: 10m
  homes: {path: /srv/home}
  fileSystems: [/srv/data, /srv/scratch, /srv/software]
  gpuTypes:
    a100: {nodeSelector: {gpu: a100}}
    t4: {nodeSelector: {gpu: t4}}
  features:
    ib: {nodeSelector: {network: ib}}
END
orlop queue add-user ann --uid 2001 --gid 2001 --projects /srv/project
install -d -o 2001 -g 2001 /srv/home/ann/.kube
install -m 600 -o 2001 -g 2001 ann.kubeconfig /srv/home/ann/.kube/config

queue() { login /srv/bin/orlop queue "$@"; }

submit() {
    local name
    name=$(queue submit --parsable "$@") && echo "${name##*-}"
}

finish() {
    local outcome
    until outcome=$(orlop queue explain -n ann "$1" -o json 2>/dev/null | grep -Po '"outcome": "\K\w+'); do sleep 1.5; done
    case $outcome in
        Succeeded) echo succeeded ;;
        TimedOut) echo 'timed out' ;;
        *) echo failed ;;
    esac
}

cancel() { queue cancel "$1" >/dev/null; }

# submit_urgent: a job for all nodes, with the highest priority that a user can ask for.
submit_urgent() {
    queue submit --dry-run -N3 -c2 -o /dev/null --wrap true |
        sed 's/^\( *\)restartPolicy: Never/&\n\1priorityClassName: urgent/' |
        kubectl --kubeconfig /srv/work/ann.kubeconfig apply -f - >&2
}

expected_start() { orlop queue explain -n ann "$1" -o json | grep -Po '"expectedStartTime": "\K[^"]+'; }

# lose NODE
lose() {
    kubectl drain "$1" --delete-emptydir-data >/dev/null
    kubectl uncordon "$1" >/dev/null
}
