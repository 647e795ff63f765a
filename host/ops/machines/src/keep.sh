# Runs `$1 $2` on hosts without systemd. Like the package's units, it reads /etc/orlop/orlop.env and restarts on failure.
child=
trap '[ -z "$child" ] || { kill $child; wait $child; }; exit' TERM
echo $$ >/run/orlop-keep.pid
cd /
ulimit -n "$(ulimit -Hn)"
modprobe -qa overlay br_netfilter 2>/dev/null
while :; do
    (
        while IFS= read -r line; do
            case $line in [A-Za-z_]*=*) ;; *) continue ;; esac
            value=${line#*=} && value=${value#[\"\']}
            export "${line%%=*}=${value%[\"\']}"
        done </etc/orlop/orlop.env
        [ "$2" != server ] || case ${ORLOP_FLAGS-} in *--policies*) ;; *) set -- "$@" --policies=/etc/orlop/policies ;; esac
        set -f
        exec "$@" ${ORLOP_FLAGS-}
    ) &
    child=$!
    echo $child >/run/orlop-node.pid
    wait $child && exit
    sleep 5 &
    child=$!
    wait $child
done
