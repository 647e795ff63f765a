#!/bin/sh
# Prepares the mount and PID namespaces of the kubelet and its containerd, and keeps them alive. $1 is their directory.
set -eu

# The kubelet has fixed paths, which must not be this host's.
for path in /run /var/lib /var/log; do
    mount -t tmpfs tmpfs "$path"
done

# Like the directory of Orlop's test host.
mount --bind "$1" "$1"
mount --make-shared "$1"

# With `protectKernelDefaults`, the kubelet only reads these settings, and must find its own values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp "$1/sysctl.XXXXXX")
    echo "${setting#*=}" > "$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

touch "$1/ready"
exec sleep infinity
