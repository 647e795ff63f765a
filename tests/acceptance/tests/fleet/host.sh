# The init process of a test host, in its own namespaces. Arguments: its directory, its name, the name of its
# cgroups, and `systemd` or `sshd`. It writes only to its directory or to memory.
[ $$ = 1 ]
cd "$1"
mount -t proc proc /proc
mount -t tmpfs -o mode=755 run /run
for top in etc usr var; do
    mkdir $top $top.work
    mount -t overlay overlay -o "lowerdir=/$top,upperdir=$PWD/$top,workdir=$PWD/$top.work" /$top
done
# Container storage cannot be on overlayfs.
mkdir -p lib/dpkg lib/apt/lists/partial dpkg dpkg.work
mount -t overlay overlay -o "lowerdir=/var/lib/dpkg,upperdir=$PWD/dpkg,workdir=$PWD/dpkg.work" lib/dpkg
mount --rbind lib /var/lib
for hierarchy in $(awk '$3 ~ /^cgroup2?$/ {print $2}' /proc/mounts); do
    mount --bind "$hierarchy/$3" "$hierarchy"
done
rm -rf /etc/orlop /usr/bin/orlop /usr/local/bin/orlop /usr/local/*/orlop /usr/local/lib/systemd /etc/shadow /etc/sudoers

hostname "$2"
echo "$2" >/etc/hostname
echo "127.0.0.1 localhost $2" >/etc/hosts
mkdir /run/sshd /run/home
printf '%s\n' root:x:0:0::/run/home:/bin/sh sshd:x:101:65534::/run/sshd:/bin/false _apt:x:42:65534::/:/bin/false \
    admin:x:1000:65534::/run/home:/bin/sh guest:x:1001:65534::/run/home:/bin/sh >/etc/passwd
printf '%s:*:1::::::\n' root admin guest >/etc/shadow
printf 'Defaults logfile=/run/sudo.log\nadmin ALL=NOPASSWD: ALL\n' >/etc/sudoers
install -m 644 ../key.pub /etc/ssh/keys
cat >/etc/ssh/sshd_config <<END
HostKey $PWD/../key
AuthorizedKeysFile /etc/ssh/keys
PasswordAuthentication no
END

if [ "$4" = sshd ]; then
    # With cgroup v2, a cgroup that delegates controllers must not contain processes.
    [ ! -f /sys/fs/cgroup/cgroup.procs ] || { mkdir /sys/fs/cgroup/init && echo 0 >/sys/fs/cgroup/init/cgroup.procs; }
    mount --make-rshared /
    exec /usr/sbin/sshd -De
fi

# A systemd that loads none of the real host's units and cannot change its kernel.
[ -L /lib ]
for units in /usr/lib/systemd/system /usr/lib/systemd/system-generators /etc/systemd/system; do mount -t tmpfs units $units; done
mount --bind /proc/sys/net /proc/sys/net && mount --rbind /proc/sys /proc/sys && mount -o remount,bind,ro /proc/sys
mount -o remount,bind,ro /sys
# With cgroup v1, systemd adds directories to the tmpfs that holds the hierarchies, and remounts it read-only.
if [ ! -f /sys/fs/cgroup/cgroup.procs ]; then
    mkdir cgroup
    mount -t tmpfs -o mode=755 cgroup cgroup
    for hierarchy in $(awk '$3 ~ /^cgroup2?$/ {print $2}' /proc/mounts | sort -u); do
        mount --bind -o X-mount.mkdir "$hierarchy" "cgroup/${hierarchy##*/}"
    done
    mount --move cgroup /sys/fs/cgroup
fi
for device in /dev/console /dev/kmsg; do [ ! -e $device ] || mount --bind /dev/null $device; done
cd /etc/systemd/system
for target in sysinit basic network-online; do printf '[Unit]\nDefaultDependencies=no\n' >$target.target; done
printf '[Unit]\nWants=sshd.service systemd-journald.service\n' >multi-user.target
printf '[Service]\nExecStart=/usr/sbin/sshd -De\n' >sshd.service
printf '[Service]\nExecStart=/lib/systemd/systemd-journald\nStandardOutput=null\n' >systemd-journald.service
# In a container, systemd does not do this itself.
mount --make-rshared /
exec env -i container=orlop-test /lib/systemd/systemd --unit=multi-user.target
