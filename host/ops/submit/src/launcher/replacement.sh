# Starts the launcher again if another pod of the job is replaced, as after the loss of its node.
# The new pod runs the script from the beginning, and could not join the processes that are already running.

address() {
    { getent ahostsv4 "$1" || nslookup "$1" | sed '1,/^Name/d'; } 2>/dev/null | grep -Eo '([0-9]+\.){3}[0-9]+' | head -n 1
}

watch_addresses() {
    while :; do
        for _peer in $(seq 0 $((SLURM_NNODES - 1))); do
            [ $_peer != $_node ] || continue
            _address=$(address "$ORLOP_JOB-$_peer$_domain.")
            eval "_known=\${_address_$_peer:=$_address}"
            [ "${_address:-$_known}" = "$_known" ] || { kill -USR2 1; return; }
        done
        sleep $_interval
    done
}

restart() {
    log "a node of $ORLOP_JOB was replaced, so the script starts again"
    exec >&3 2>&4
    while signal_all KILL; do sleep 0.1; done
    wait

    rm -f /orlop/run/out /orlop/run/err
    cd "$OLDPWD"
    exec /bin/sh /orlop/job/launcher
}

# A node makes at most two lookups a second.
_interval=$((2 + SLURM_NNODES / 2))
trap restart USR2
watch_addresses &

# The other nodes must see this one before its script starts, which may end at once or connect to their old processes.
sleep $((_interval < 30 ? _interval + 3 : 33))
