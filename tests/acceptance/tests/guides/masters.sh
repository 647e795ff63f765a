# Three masters, a worker and a supervisor; a rejoin, and new keys.

start high-availability#create-the-cluster:1
ready m1
token=$(run high-availability#create-the-cluster:2)
for n in 2 3; do
    host m$n 192.0.2.1$n
    on m$n start high-availability#create-the-cluster:3 MASTER=192.0.2.11 TOKEN="$token"
    ready m$n
done
prints 'm1.*m2.*m3' run high-availability#create-the-cluster:4

# Rejoining. These hosts have no systemd; the service is started with the flag for a dedicated master.
systemctl() {
    case "$*" in
    'stop orlop-server') stop ;;
    'start orlop-server') start nodes#labels-and-taints:2 ;;
    *) false ;;
    esac
}
on m3 run clusters#rejoin-a-node:2
token=$(run clusters#rejoin-a-node:5,7 NAME=m3 | tail -n 1)
on m3 run clusters#rejoin-a-node:10,11 MASTER=192.0.2.11 TOKEN="$token"
ready m3
eventually prints control-plane:NoSchedule kubectl describe node m3

# Labels and taints
host w1 192.0.2.21
printf '%s\n' 'server: https://192.0.2.200:6443' "token: $(orlop token create)" >worker.yaml
on w1 install -D worker.yaml /etc/orlop/config.yaml
on w1 start nodes#labels-and-taints:1
ready w1
prints 'rack=2.*site=lab.*gpu=true:NoSchedule' kubectl describe node w1

# The supervisor
host supervisor 192.0.2.31
on supervisor start supervisor#the-supervisor:2 MASTER=192.0.2.11 TOKEN="$(run supervisor#the-supervisor:1)"
hash=$(eventually grep -oP -- '--ca-hash \K\S+' /srv/supervisor.log)
password=seven-tired-herons
secret=$(on supervisor run supervisor#the-supervisor:3 USER=ann <<<$password | grep -oP 'secret=\K\w+')
printf '%s\n' ann $password "$(oathtool --totp --base32 "$secret")" |
    KUBECONFIG=leaked.kubeconfig prints w1 run supervisor#the-supervisor:4,5 SUPERVISOR=192.0.2.31 HASH="$hash"

# Keys
run keys#revoking-a-certificate
eventually prints 'logged in|Unauthorized' sh -c '! kubectl --kubeconfig leaked.kubeconfig get nodes 2>&1'
run keys#rotation
openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=own-ca -keyout ca.key -out ca-and-root.pem
run keys#using-your-own-ca
eventually prints own-ca openssl x509 -in /var/lib/orlop/pki/ca.crt -noout -subject
ready m1 m2 m3 w1
