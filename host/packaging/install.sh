#!/bin/sh
# Installs or upgrades Orlop in /usr/local. With --remove, uninstalls it.
set -eu
umask 022
own=/usr/local/share/orlop
fail() { echo "error: $1" >&2; exit 1; }
has_systemd() { [ -d /run/systemd/system ]; }
remove_files() {
    [ ! -f $own/files ] || (cd /usr/local && xargs rm -f <$own/files)
    rm -rf $own /usr/local/share/doc/orlop
}

install_all() {
    cd "$(dirname "$0")"
    [ -f bin/orlop ] || fail "run the install.sh of an unpacked tarball"
    bin/orlop --version || fail "this program does not run on this machine"
    . share/orlop/remove.sh
    check_upgrade bin/orlop || fail "nothing was installed"
    remove_files
    mkdir -p $own /etc/orlop/policies
    find bin lib share -type f >$own/files
    while read -r file; do install -D -m 644 "$file" "/usr/local/$file"; done <$own/files
    chmod 755 /usr/local/bin/orlop
    install install.sh $own/
    sed -i 's|/usr/bin/orlop|/usr/local/bin/orlop|' /usr/local/lib/systemd/system/orlop-*.service
    [ -e /etc/orlop/orlop.env ] || install -m 600 $own/orlop.env /etc/orlop/
    if has_systemd; then
        systemctl daemon-reload
        systemctl try-restart orlop-server.service orlop-agent.service orlop-supervisor.service
    fi
    bin/orlop check | grep -v '^ok' || true
    echo "Start a cluster: sudo systemctl enable --now orlop-server && sudo orlop kubeconfig"
    echo "Remove it:       sudo $own/install.sh --remove"
}

remove_all() {
    [ -f $own/files ] || fail "Orlop is not installed in /usr/local"
    . $own/remove.sh
    stop_node /usr/local/bin/orlop
    remove_files
    ! has_systemd || systemctl daemon-reload
    folder=$(data_dir)
    is_data "$folder" || return 0
    printf "Delete /etc/orlop, and the cluster's objects, keys, images and volumes in %s? [y/N] " "$folder"
    read -r answer || answer=
    case $answer in
    y | Y | yes) delete_data "$folder" && forget_disks && delete_unless_mounted /etc/orlop ;;
    *) echo "The cluster's data is kept in $folder." ;;
    esac
}

case $* in
"") action=install_all ;;
--remove) action=remove_all ;;
*) fail "usage: install.sh [--remove]" ;;
esac
[ "$(id -u)" = 0 ] || fail "run it with sudo"
$action
