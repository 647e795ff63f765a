# Functions that run on a machine, as root. `$wanted_data` is the data directory from machines.yaml, if it sets one.
set -eu
umask 022
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export DEBIAN_FRONTEND=noninteractive
own=/usr/local/lib/orlop units=/usr/local/lib/systemd/system env=/etc/orlop/orlop.env log=/var/log/orlop.log
program=/usr/local/bin/orlop
[ -x $program ] || [ ! -x /usr/bin/orlop ] || program=/usr/bin/orlop
data=$(data_dir)
is_data "$data" || data=${wanted_data:-$data}

fail() { echo "$1" >&2; exit 1; }
has_systemd() { [ -d /run/systemd/system ]; }
is_packaged() { [ $program = /usr/bin/orlop ] && dpkg-query -S $program >/dev/null 2>&1; }
setting() { sed -n "s/^$1=//p" $env 2>/dev/null | tail -n 1 | tr -d "\"'\r"; }
# openssl is several times as fast.
digest() { { openssl dgst -sha256 -r "$1" 2>/dev/null || sha256sum "$1"; } | cut -d ' ' -f 1; }
# Succeeds if the process $1 has $2 in its command line.
runs() { [ -n "$1" ] && grep -qsa "$2" "/proc/$1/cmdline"; }
restart_loop_pid() { pid=$(cat /run/orlop-keep.pid 2>/dev/null) && runs "$pid" $own/keep && echo "$pid"; }

# Prints the node's process ID, if it is running.
node() {
    if has_systemd; then
        pid=$(systemctl show -p MainPID orlop-server.service orlop-agent.service | sed -n 's/^MainPID=\([1-9]\)/\1/p' | head -n 1)
    else
        pid=$(cat /run/orlop-node.pid 2>/dev/null) || true
    fi
    ! runs "$pid" orlop || echo "$pid"
}

holds() {
    if [ -e "$data/joining.json" ]; then echo joining
    elif [ -e "$data/store" ] || [ -e "$data/store-is-etcd" ]; then echo master
    elif [ -e "$data/pki/apiserver.key" ]; then echo storeless
    elif is_data "$data"; then echo worker
    elif [ -e "$data/last-run.json" ] || [ -d "$data/manifests" ] || [ -d "$data/containers" ] || [ -d "$data/volumes" ]; then echo nothing
    elif has_entries "$data"; then echo foreign
    else echo nothing
    fi
}

is_guarded() { [ "$(setting ORLOP_EXISTING_CLUSTER)" = true ]; }

# Succeeds if a node has been set up here. A failed attempt to create a cluster does not count.
is_configured() { is_guarded || { [ ! -e $own/creating ] && setting ORLOP_FLAGS | grep -q -e --node-name; }; }

has_entries() { ls -A "$1" 2>/dev/null | grep -qvx lost+found; }

facts() {
    echo "holds=$(holds)"
    echo "data=$data"
    echo "node=$(node)"
    echo "hostname=$(uname -n)"
    echo "flags=$(setting ORLOP_FLAGS)"
    echo "files=$(cat $own/files.digest 2>/dev/null)"
    echo "ca=$(cat "$data/pki/ca.crt" 2>/dev/null | tr -d '\r\n')"
    [ ! -x $program ] || echo "version=$($program cluster fits --data-dir "$data" 2>/dev/null || $program --version)"
    ! is_packaged || echo packaged=yes
    ! has_systemd || echo systemd=yes
    ! is_configured || echo configured=yes
    ! is_guarded || echo guarded=yes
    ! has_entries "$data" || echo entries=yes
    ! ls "$data/volumes" 2>/dev/null | grep -q ^pvc- || echo volumes=yes
}

# Prints the path of the configuration file, which $1 may name. Then prints a line for it and for each drop-in, with the
# contents in hex and the path. Files that `put` wrote are left out, because they are about to be replaced.
print_configuration() {
    main=${1:-$(setting ORLOP_CONFIG)}
    echo "${main:=/etc/orlop/config.yaml}"
    for file in "$main" "$main".d/*; do
        [ -f "$file" ] && ! grep -qsxF "${file#/etc/orlop/}" $own/files.list || continue
        contents=$(od -An -v -tx1 "$file")
        echo "$(echo "$contents" | tr -d ' \n') $file"
    done
}

# Prints the digest of the running binary, which the package manager may have replaced on disk.
running_digest() {
    pid=$(node)
    if [ -n "$pid" ]; then digest "/proc/$pid/exe"; else digest $program; fi
}

# Receives a binary or a Debian package on standard input: $1 is its file name, $2 its digest.
receive() {
    unstage && mkdir -p $own
    cat >$own/part
    [ "$(digest $own/part)" = "$2" ] || { unstage; fail "the binary was not transferred completely; is /usr/local full?"; }
    mv $own/part "$own/$1"
    unpack
}

unpack() {
    [ ! -f $own/next.deb ] || dpkg-deb --fsys-tarfile $own/next.deb | tar -xO ./usr/bin/orlop >$own/next
    chmod 755 $own/next
    $own/next --version >/dev/null || { unstage; fail "the binary does not run on this machine ($(uname -m))"; }
}

stage_previous() {
    unstage
    if is_packaged; then name=.deb; else name=; fi
    [ -f $own/previous$name ] || fail "no earlier version is kept here; pass one with --to"
    ln $own/previous$name $own/next$name
    unpack
}

unstage() { rm -f $own/part $own/next $own/next.deb && { rmdir $own 2>/dev/null || true; }; }

# Prints the version and digest of the staged binary. Fails if it cannot use the data, the settings or the plugins.
inspect() { $own/next cluster fits --data-dir "$data" && digest $own/next; }

# Installs the staged binary on a machine that has none.
install_first() {
    if [ -f $own/next.deb ]; then
        # A fresh image has no package lists, or stale ones. Without a mirror, installed dependencies may still suffice.
        apt-get update -q >&2 || true
        apt-get install -o DPkg::Lock::Timeout=120 -qy --no-install-recommends $own/next.deb >&2
        mv $own/next.deb $own/current.deb && program=/usr/bin/orlop
    else
        mkdir -p /usr/local/bin && mv $own/next $program
    fi
    : >$own/installed
    unstage
}

check() { said=$($program check --data-dir "$data" "$@") || fail "$(echo "$said" | grep -e ^MISSING -e ^INVALID)"; }

# Replaces the installed binary with the staged one, and keeps the old one for a rollback.
swap() {
    if is_packaged; then
        dpkg --force-confold -i $own/next.deb >&2 || return
        rm -f $own/previous.deb
        [ ! -f $own/current.deb ] || mv $own/current.deb $own/previous.deb
        mv $own/next.deb $own/current.deb
    else
        rm -f $own/previous $program.new
        { ln $program $own/previous 2>/dev/null || cp -p $program $own/previous; } || return
        { ln $own/next $program.new 2>/dev/null || cp -p $own/next $program.new; } || return
        sync $program.new && mv $program.new $program && sync ${program%/*} || return
    fi
    unstage
}

# Replaces the file $1 by $1.new, so that it is never missing or incomplete.
commit() { sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"; }

# Writes the flags $1 and the token $2 to orlop.env, keeping its other lines.
configure() (
    mkdir -p /etc/orlop/policies
    umask 077
    {
        grep -sv '^ORLOP_\(FLAGS\|TOKEN\|DATA_DIR\)=' $env || true
        printf 'ORLOP_DATA_DIR=%s\nORLOP_FLAGS="%s"\n' "$data" "$1"
        [ -z "$2" ] || printf 'ORLOP_TOKEN=%s\n' "$2"
    } >$env.new
    commit $env
)

begin_creating() { mkdir -p $own && : >$own/creating; }

# Keeps this host from creating a cluster if it boots without its data disk.
guard() (
    mkdir -p /etc/orlop
    umask 077
    { grep -sv ^ORLOP_EXISTING_CLUSTER= $env || true; echo ORLOP_EXISTING_CLUSTER=true; } >$env.new
    commit $env
    rm -f $own/creating
)

put() (
    mkdir -p $own /etc/orlop/policies
    umask 077
    mkdir -p "$(dirname "/etc/orlop/$1")"
    echo "$1" >>$own/files.list
    printf %s "$2" >"/etc/orlop/$1.new"
    commit "/etc/orlop/$1"
)

# Removes the files that `put` has written, except those in the space-separated list $2, whose digest is $1.
retain_files() {
    mkdir -p $own
    for file in $(cat $own/files.list 2>/dev/null); do
        case " $2 " in *" $file "*) ;; *) rm -f "/etc/orlop/$file" ;; esac
    done
    printf '%s\n' $2 >$own/files.list
    echo "$1" >$own/files.digest
}

remember() {
    forget && mkdir -p $own /etc/orlop && mkdir -m 700 $own/before
    cp -a /etc/orlop $own/before/etc
    cp $own/files.* $own/before/ 2>/dev/null || true
}

restore() {
    [ -d $own/before/etc ] || fail "the previous settings were not saved"
    for file in orlop.env $(cat $own/files.list $own/before/files.list 2>/dev/null); do
        if [ -e "$own/before/etc/$file" ]; then
            cp -a "$own/before/etc/$file" "/etc/orlop/$file.new"
            commit "/etc/orlop/$file"
        else
            rm -f "/etc/orlop/$file"
        fi
    done
    rm -f $own/files.*
    cp $own/before/files.* $own/ 2>/dev/null || true
    forget
}

forget() { rm -rf $own/before; }

stop() {
    if has_systemd; then
        for unit in orlop-server.service orlop-agent.service; do
            [ "$(systemctl show -p LoadState $unit)" = LoadState=not-found ] || systemctl stop $unit
        done
    elif kept=$(restart_loop_pid); then
        kill "$kept"
        tenths=0
        while runs "$kept" $own/keep; do
            tenths=$((tenths + 1)) && sleep 0.1
            [ $tenths != 900 ] || kill -9 $(node)
        done
    fi
}

# Starts the role $1; $2 is its unit, $3 the script used without systemd. Prints the time and the process ID.
start() {
    since=$(date -u +%Y-%m-%dT%H:%M:%S.%NZ)
    if has_systemd; then
        if ! systemctl cat "orlop-$1.service" >/dev/null 2>&1; then
            mkdir -p $units && printf %s "$2" | sed "s|/usr/bin/orlop|$program|" >"$units/orlop-$1.service"
            systemctl daemon-reload
        fi
        systemctl enable --quiet --now "orlop-$1.service"
    else
        mkdir -p $own /etc/orlop/policies && printf %s "$3" >$own/keep
        rm -f /run/orlop-node.pid
        (umask 077 && : >>$log)
        setsid sh $own/keep $program "$1" </dev/null >>$log 2>&1 &
        for _ in $(seq 100); do [ -s /run/orlop-node.pid ] || sleep 0.05; done
    fi
    echo "$since $(node)"
}

log_tail() {
    if has_systemd; then journalctl -q -o cat -n 12 -u orlop-server -u orlop-agent; else tail -n 12 $log; fi
}

# Runs the newest available binary, because an older one may not support the query.
newest() { if [ -x $own/next ]; then $own/next "$@"; else $program "$@"; fi; }

# Stops the node and disables it at boot.
disable() {
    stop
    for unit in orlop-server.service orlop-agent.service; do
        ! has_systemd || systemctl disable --quiet $unit 2>/dev/null || true
    done
}

# Stops the node and its pods, and deletes its store, keys and cluster records. Volumes and static pods stay.
vacate() {
    disable
    [ ! -x $program ] || $program reset --data-dir "$data"
    for one in store store-is-etcd joining.json rejoin.json cluster.json cluster.copy.json members.json revision.json \
        dns.json version.json runtime admin.kubeconfig pki; do
        delete_data "$data/$one"
    done
}

# Stops the node and its pods, and deletes its data.
wipe() {
    disable
    [ "$(holds)" != foreign ] || return 0
    [ ! -x $program ] || $program reset --data-dir "$data"
    [ -d "$data" ] || return 0
    # The store and the volumes may have their own disks. Other mounts are not Orlop's.
    delete_data "$data/store"
    [ -L "$data/volumes" ] || for one in "$data"/volumes/pvc-*; do delete_unless_mounted "$one"; done
    # The directory may be a symbolic link or a mount point.
    delete_entries "$data"
    rmdir "$data" 2>/dev/null || true
}

# Removes everything that `apply` installed.
clean() {
    wipe
    is_data "$data" || forget_disks
    if [ -e $own/installed ]; then
        if is_packaged; then dpkg --purge orlop >&2; else rm -f /usr/local/bin/orlop; fi
    fi
    if [ ! -e /usr/local/share/orlop/files ]; then
        rm -f $units/orlop-server.service $units/orlop-agent.service
        rmdir $units ${units%/*} 2>/dev/null || true
    fi
    ! has_systemd || { systemctl daemon-reload && systemctl reset-failed 'orlop-*'; }
    if [ -x $program ]; then
        retain_files '' ''
        [ ! -f $env ] || sed -i '/^ORLOP_\(FLAGS\|TOKEN\|DATA_DIR\|EXISTING_CLUSTER\)=/d' $env
    else
        delete_unless_mounted /etc/orlop
    fi
    rm -rf $own $log /run/orlop-keep.pid /run/orlop-node.pid
    [ "$data" != /var/lib/orlop ] || rm -f /var/lib/kubelet/device-plugins/kubelet.sock /var/lib/kubelet/pod-resources/kubelet.sock
    find /var/lib/kubelet /run/orlop -maxdepth 2 -depth -type d -empty -delete 2>/dev/null || true
}
