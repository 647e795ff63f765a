# Functions that the tests call in the guest.

install_package() {
    apt-get install -y --no-install-recommends ./orlop_*.deb
    orlop image import busybox.tar
}

# containerd's default configuration, with the systemd cgroup driver and a sandbox image that needs no registry.
start_containerd() {
    containerd config default |
        sed -e 's/SystemdCgroup = false/SystemdCgroup = true/' -e 's|sandbox_image = .*|sandbox_image = "localhost/pause:1"|' \
            >/etc/containerd/config.toml
    systemctl restart containerd
    cd "$(mktemp -d)"
    tar -xf /in/busybox.tar
    layer=$(ls -S blobs/sha256 | head -n 1)
    printf '{"architecture":"amd64","os":"linux","config":{"Cmd":["/bin/sleep","86400"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' "$layer" >config.json
    printf '[{"Config":"config.json","RepoTags":["localhost/pause:1"],"Layers":["blobs/sha256/%s"]}]' "$layer" >manifest.json
    tar -cf pause.tar manifest.json config.json "blobs/sha256/$layer"
    ctr -n k8s.io images import pause.tar
    ctr -n k8s.io images import /in/busybox.tar
    cd /in
}

# Starts the server as in a privileged container that has crun and no runc. Its processes are in its top cgroup.
start_in_container() {
    cat >/run/container.sh <<'SCRIPT'
export UNIT=/sys/fs/cgroup/system.slice/orlop-container.service
mkdir $UNIT/parent $UNIT/container
echo 0 >$UNIT/parent/cgroup.procs
echo +cpuset +cpu +io +memory +pids >$UNIT/cgroup.subtree_control
exec unshare --pid --fork --mount-proc sh -ec '
    echo 0 >$UNIT/container/cgroup.procs
    umount /sys/fs/cgroup
    mount --bind /dev/null /usr/sbin/runc
    mount --make-rshared /
    exec unshare --cgroup sh -ec "mount -t cgroup2 none /sys/fs/cgroup; orlop server \$ORLOP_FLAGS; exit"'
SCRIPT
    systemd-run --unit orlop-container --property Delegate=yes --property EnvironmentFile=/etc/orlop/orlop.env \
        --property KillSignal=SIGKILL --collect sh -e /run/container.sh
}

# Prints what a node has left in the kernel, in systemd and in the directories that it shares with other software.
traces() (
    set +e
    nft list ruleset | grep -i -E 'chain (kube|orlop)|table .*orlop'
    ip -oneline link | grep -E 'orlop|veth'
    ip route show table all | grep -E 'orlop|10\.96\.'
    sysctl net.ipv4.conf.all.route_localnet | grep 1
    grep -E 'orlop|kubelet|/run/netns/' /proc/mounts
    ps -e -o comm= | grep -E 'httpd|orlop|containerd-shim'
    find /sys/fs/cgroup -maxdepth 2 -name 'kubepods*'
    systemctl list-units --no-legend 'kubepods*' 'orlop*'
    find /run/systemd/system.control /etc/cni /opt/cni -name '*kubepods*' -o -name '*orlop*' 2>/dev/null
    find /run/orlop /var/log/pods /var/log/containers /var/lib/kubelet/pods -mindepth 1 -maxdepth 1 2>/dev/null
    true
)
