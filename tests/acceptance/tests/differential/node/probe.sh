# Prints what a container's process sees, as lines of a key, a tab and a value. The arguments are its volumes' paths.
show() { printf '%s\t%s\n' "$1" "$2"; }
content() { head -c 300 "$1" 2>&1 | tr '\n\t' '| '; }

awk '/^(Umask|Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp):/ { key = $1; sub(":", "", key); $1 = ""; print "process " key "\t" $0 }' /proc/self/status
show "process cwd" "`pwd`"
show "process hostname" "`hostname`"
# The pause image of the tests runs `sleep`.
show "process pid 1" "`sed s/sleep/pause/ /proc/1/comm 2>&1`"
show "process stdin" "`readlink /proc/self/fd/0 | tr -d 0-9`"
awk 'BEGIN { for (name in ENVIRON) { value = ENVIRON[name]; gsub("\n", "|", value); print "env " name "\t" value } }'

awk '{
    propagation = ""
    for (i = 7; $i != "-"; i++) propagation = propagation " " substr($i, 1, index($i, ":") - 1)
    size = ""
    if (match($(i + 3), /size=[0-9]+k/)) size = " " substr($(i + 3), RSTART, RLENGTH)
    print "mount " $5 "\t" $(i + 1) " " $6 propagation size
}' /proc/self/mountinfo

for name in kernel/shm_rmid_forced net/ipv4/ip_local_port_range net/ipv4/ip_unprivileged_port_start net/ipv4/ping_group_range; do
    show "sysctl $name" "`content /proc/sys/$name`"
done
for device in null zero full random urandom tty ptmx fd stdin stdout stderr core console; do
    show "device $device" "`stat -c '%A %u:%g' /dev/$device 2>/dev/null`"
done

for root in /etc/hosts /etc/hostname /etc/resolv.conf /dev/shm /dev/termination-log "$@"; do
    find "$root" -maxdepth 4 2>/dev/null | head -n 200 | while read -r file; do
        detail=
        if [ -L "$file" ]; then detail=`readlink "$file"`; elif [ -f "$file" ]; then detail=`content "$file"`; fi
        show "file $file" "`stat -c '%A %u:%g' "$file"` $detail"
    done
done
echo end
