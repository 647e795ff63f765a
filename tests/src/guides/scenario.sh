# Runs ./scenario on the host m1, 192.0.2.11, with the functions below. All hosts share the test's directory as /srv.
# This script must be the first process of new PID, mount, UTS and network namespaces.
set -aeuo pipefail
[ $$ = 1 ]

# block NAME[:LINES] [PLACEHOLDER=VALUE...]: prints a block, or lines of it such as `2` or `2,4`.
block() {
    local name lines pair edits=
    IFS=: read -r name lines <<<"$1"
    for pair in "${@:2}"; do edits+="s|\b${pair%%=*}\b|${pair#*=}|g;"; done
    sed -n "${lines}p" "/srv/blocks/$name" | tee -a "/srv/used/$name" | sed "$edits"
}

# run BLOCK...: runs the commands of a block.
run() {
    local commands
    commands=$(block "$@") && [ -n "$commands" ] || return
    echo "$(date +%T) $HOSTNAME\$ $commands" >&2
    timeout 400 bash -euo pipefail -c "$commands"
}

# apply BLOCK...: applies a manifest.
apply() { block "$@" | kubectl apply -f -; }

# shows BLOCK: the command of a `console` block prints exactly its other lines, apart from times and generated names.
# If the block has a line `…`, the command may print further lines.
shows() {
    local expected actual
    expected=$(block "$1:2,$" | mask)
    actual=$(block "$1:1" | cut -c3- | bash) || return
    echo "$actual"

    actual=$(mask <<<"$actual")
    [[ $expected != *…* ]] || actual=$(grep -xF "$expected" <<<"$actual")
    diff -b <(grep -vx … <<<"$expected") - <<<"$actual"
}

mask() {
    sed -E 's/[0-9][0-9dhms]+ ago/PAST/g; s/\bin [0-9][0-9dhms]*[dhms]\b/FUTURE/g
        s/[0-9]{4}-[0-9]{2}-[0-9]{2}( [0-9:]+ UTC)?/DATE/g; s/[0-9.]+ (\([0-9]+%\)) +[0-9.]+/HOURS \1 HOURS/
        s/\b(job-[a-z]+)-[0-9a-f]{5}\b/\1/g; s/ +/ /g'
}

# prints PATTERN COMMAND...: the command succeeds, and its output matches.
prints() {
    local output
    output=$("${@:2}") && grep -qzE -- "$1" <<<"$output" && return
    printf '`%s` failed, or did not print `%s`:\n%s\n' "${*:2}" "$1" "$output" >&2
    return 1
}

# eventually COMMAND...: repeats the command until it succeeds.
eventually() {
    local output deadline=$((SECONDS + 300))
    until output=$("$@" 2>&1); do
        ((SECONDS < deadline)) || { printf '`%s` timed out:\n%s\n' "$*" "$output" >&2; return 1; }
        sleep 0.5
    done
    [ -z "$output" ] || echo "$output"
}

# start BLOCK...: runs a block that starts Orlop, in the background.
start() { daemon "$(block "$@")"; }

# daemon LINE: runs such a command line, with the settings that all test nodes need.
daemon() {
    echo "$(date +%T) $HOSTNAME\$ $1" >&2
    configure "$(cut -sd' ' -f2 <<<"$1" | sed -n 1p)"
    bash -c "exec $1" >>"/srv/$HOSTNAME.log" 2>&1 &
    echo $! >/run/daemon.pid
}

# configure ROLE
configure() {
    mkdir -p /etc/orlop/config.yaml.d
    {
        echo "eviction-hard: ${ANY_DISK#*=}"
        [ "$1" != server ] || echo 'plugin-cache: /srv/plugin-cache'
    } >/etc/orlop/config.yaml.d/test.yaml
}

stop() {
    kill "$(</run/daemon.pid)"
    eventually test ! -e "/proc/$(</run/daemon.pid)"
}

# ready NODE...: waits for this master's API and controllers, and for the nodes.
ready() {
    local node
    eventually prints '^ok' curl -sk --max-time 10 https://127.0.0.1:6443/readyz
    eventually prints default kubectl get serviceaccount default
    for node; do eventually prints ' Ready ' kubectl get node "$node"; done
}

# Scenarios run as root.
sudo() { "$@"; }

# host NAME ADDRESS: adds a host to the link of m1.
host() {
    unshare --net --uts --mount-proc --pid --fork bash -euc 'boot "$0"; sleep infinity & wait' "$1" &
    eventually test -e "/srv/hosts/$1/booted"
    echo $! >"/srv/hosts/$1/pid"
    ip link add "to-$1" master eth0 up type veth peer name eth0 netns $!
    on "$1" connect "$2"
}

# on HOST COMMAND...
on() {
    local pid=$(<"/srv/hosts/$1/pid")
    nsenter --target "$pid" --net --uts --mount --pid="/proc/$pid/ns/pid_for_children" \
        env HOSTNAME="$1" bash -euo pipefail -c 'cd /srv/work; "$@"' - "${@:2}"
}

# Gives a host its own system directories.
boot() {
    local top own=/srv/hosts/$1
    for top in etc usr; do
        mkdir -p "$own/$top" "$own/$top.work"
        mount -t overlay overlay -o "lowerdir=/srv/base/$top,upperdir=$own/$top,workdir=$own/$top.work" /$top
    done
    for top in var mnt; do
        mkdir "$own/$top"
        mount --bind "$own/$top" /$top
    done
    mount -t tmpfs -o mode=755 run /run
    mkdir /var/lib /var/log /var/tmp "$HOME"
    ln -s /run /var/run

    rm -rf /etc/orlop /etc/fstab /etc/hosts /etc/resolv.conf /usr/bin/orlop /usr/local/*/orlop
    touch /etc/resolv.conf
    echo "127.0.0.1 localhost $1" >/etc/hosts
    hostname "$1"
    mount --make-rshared /
    touch "$own/booted"
}

# The default route points to a router that does not exist.
connect() {
    ip link set lo up
    ip address add "$1/24" dev eth0
    ip link set eth0 up
    ip route add default via 192.0.2.254
}

main() {
    mkdir -p base/etc base/usr bin plugin-cache work/docs
    install -d -m 700 "$PLUGIN_CACHE"
    cp -r "$REPOSITORY/docs/examples" work/docs
    cp -r "$REPOSITORY/docs/examples/prometheus" "$REPOSITORY/docs/examples/batch" work
    cp "$IMAGE" work/busybox.tar
    printf '#!/bin/sh\nexec env %s %s "$@"\n' "$KUBECTL_SETTINGS" "$(command -v kubectl)" >bin/kubectl
    chmod +x bin/kubectl
    touch bin/orlop
    mount -n --bind -o ro "$BINARY" bin/orlop
    mount -n --bind -o ro /etc base/etc
    mount -n --bind -o ro /usr base/usr
    mount -n --bind "$PLUGIN_CACHE" plugin-cache
    mount -n --rbind . /srv
    cd /srv/work

    PATH=/srv/bin:$PATH HOME=/run/home TMPDIR=/var/tmp HOSTNAME=m1 KUBECONFIG=/var/lib/orlop/admin.kubeconfig
    boot m1
    ip link add eth0 address 02:00:00:00:00:01 type bridge
    connect 192.0.2.11

    trap '[ $? = 0 ] || tail -n 30 /srv/*.log' EXIT
    source /srv/scenario
}

main
