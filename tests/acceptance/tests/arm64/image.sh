#!/bin/sh
# Builds `vmlinuz` and `root.cpio` in the current directory: Debian 13 for arm64 with 16 KiB pages, as on a Raspberry Pi 5.
# Packages are only extracted, so nothing runs under emulation.
set -eu
. /etc/os-release
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $VERSION_CODENAME" 'Component: main' | head -n 1)
apt-config dump Acquire::http >apt.conf
mmdebstrap --variant=extract --architectures=arm64 --aptopt="$PWD/apt.conf" --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
    --include=base-files,linux-image-arm64-16k,busybox-static,dash,kmod,libgcc-s1,runc,iptables,iproute2,tar,wireguard-tools \
    trixie root "$mirror"
cd root
mv boot/vmlinuz-* ../vmlinuz
kernel=$(ls usr/lib/modules)
find "usr/lib/modules/$kernel/kernel/drivers" -type f | grep -vE 'virtio|failover|/veth|/vxlan|/wireguard|/loop|/tun\.' | xargs rm
rm -r boot usr/share "usr/lib/modules/$kernel/kernel/sound" var/cache
echo 'root:x:0:0::/root:/bin/sh' >etc/passwd
echo '127.0.0.1 localhost' >etc/hosts
depmod --basedir . "$kernel"
for tool in iptables iptables-save iptables-restore; do ln -s xtables-nft-multi "usr/sbin/$tool"; done

cat >init <<'INIT'
#!/usr/bin/busybox sh
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
for applet in $(busybox --list); do
    [ -e /usr/bin/$applet ] || busybox ln -s busybox /usr/bin/$applet
done
# runc cannot pivot away from the initial root file system.
mkdir -p /new /in
mount --bind / /new
cd /new
mount --move . /
exec chroot . /usr/bin/dash -exc '
    mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs run /run
    mount -t cgroup2 cgroup /sys/fs/cgroup; ln -s /proc/self/fd/0 /dev/stdin; mount --make-rshared /
    modprobe -a virtio_pci virtio_blk virtio_net virtio_rng ext4 xfs quota_v2 overlay
    mount -r -t ext4 /dev/vda /in
    . /in/boot.sh'
INIT
chmod +x init
find . | cpio --quiet -o -H newc >../root.cpio

# An image with this architecture's busybox, as `docker save` writes it.
mkdir -p ../layer/bin
cp usr/bin/busybox ../layer/bin/
cd ..
for applet in sh httpd wget dd df cat grep sleep uname timeout; do ln -s busybox "layer/bin/$applet"; done
tar -C layer -cf layer.tar .
printf '{"architecture":"arm64","os":"linux","config":{"Env":["PATH=/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(sha256sum layer.tar | cut -d ' ' -f 1)" >config.json
echo '[{"Config":"config.json","RepoTags":["busybox:latest"],"Layers":["layer.tar"]}]' >manifest.json
tar -cf busybox.tar manifest.json config.json layer.tar
rm -rf --one-file-system root layer
