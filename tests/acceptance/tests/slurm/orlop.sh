# Starts an Orlop with two nodes, and defines what the cases do on it.

daemon 'orlop server'
ready m1
host w1 192.0.2.21
orlop image import "$(<image-path)"
on w1 orlop image import "$(<image-path)"
on w1 daemon "orlop agent --server https://192.0.2.11:6443 --token $(orlop token create)"
ready w1

kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec:
  defaultImage: example.test/modules:1
  defaultTimeLimit: 10m
  homes: {path: /srv/home}
  fileSystems: [/srv/data, /srv/scratch, /srv/software]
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
    until outcome=$(orlop queue explain -n ann "$1" -o json 2>/dev/null | grep -Po '"outcome": "\K\w+'); do sleep 0.5; done
    case $outcome in
        Succeeded) echo succeeded ;;
        TimedOut) echo 'timed out' ;;
        *) echo failed ;;
    esac
}

cancel() { queue cancel "$1" >/dev/null; }

# lose NODE
lose() {
    kubectl drain "$1" --delete-emptydir-data >/dev/null
    kubectl uncordon "$1" >/dev/null
}
