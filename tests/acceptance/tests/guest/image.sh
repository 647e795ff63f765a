#!/bin/sh
# Builds `disk`, `vmlinuz` and `initrd.img` in the current directory: this host's Debian release, without Orlop.
# Run it in mount and PID namespaces of its own.
set -eu
. /etc/os-release
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $VERSION_CODENAME" 'Component: main' | head -n 1)
debootstrap --variant=minbase "$VERSION_CODENAME" root "$mirror"
cp -L /etc/hosts /etc/resolv.conf root/etc/
apt-config dump Acquire::http >root/etc/apt/apt.conf
mount -t proc proc root/proc

chroot root env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive sh -eu <<'CHROOT'
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/unsafe-io
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
mkdir -p /etc/initramfs-tools/conf.d
echo MODULES=list >/etc/initramfs-tools/conf.d/small
apt-get update
apt-get install -y --no-install-recommends </dev/null \
    linux-image-cloud-amd64 zstd systemd-sysv systemd-resolved dbus apparmor nftables iproute2 procps sudo busybox \
    runc crun iptables kmod ca-certificates containerd docker.io nfs-kernel-server
printf 'virtio_pci\nvirtio_blk\n' >>/etc/initramfs-tools/modules
update-initramfs -u
apt-get clean
rm -r /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/unsafe-io /etc/hostname /var/lib/apt/lists/*
echo '127.0.0.1 localhost' >/etc/hosts
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
useradd --create-home user
echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user
mkdir /in
echo '/dev/vdb /in ext4 ro,x-systemd.device-timeout=10min 0 0' >/etc/fstab
printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' >/etc/systemd/network/lan.network

# An emulated CPU takes minutes to compile the stock profiles.
find /etc/apparmor.d -maxdepth 1 -type f -delete

# Runs each NUL-terminated script from the host, and answers with its output and exit code, both NUL-terminated.
cat >/usr/local/sbin/test-shell <<'SHELL'
#!/bin/bash
modprobe virtio_console
until exec 3<>/dev/virtio-ports/shell; do sleep 1; done
while :; do
    IFS= read -r -d '' script <&3 || { sleep 1; continue; }
    bash -euc "$script" </dev/null >/run/test-shell.out 2>&1 3>&-
    code=$?
    tr -d '\0' </run/test-shell.out >&3
    printf '\0%s\0' $code >&3
done
SHELL
chmod +x /usr/local/sbin/test-shell
cat >/etc/systemd/system/test-shell.service <<'UNIT'
[Unit]
Wants=network-online.target
After=network-online.target
[Service]
User=root
WorkingDirectory=/in
ExecStart=/usr/local/sbin/test-shell
OOMScoreAdjust=-1000
[Install]
WantedBy=multi-user.target
UNIT

# The tests start these when they need them.
systemctl disable docker.service docker.socket containerd nfs-server nfs-client.target nfs-blkmap rpcbind.service rpcbind.socket
systemctl mask getty.target timers.target e2scrub_reap.service
systemctl enable test-shell systemd-networkd systemd-resolved nftables
CHROOT

umount root/proc
cp -L root/vmlinuz root/initrd.img .
mkfs.ext4 -q -E lazy_itable_init=0 -d root disk 6G
rm -rf --one-file-system root
