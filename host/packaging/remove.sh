# Functions for upgrading and removing the packages and the tarball.

# Prints the services' data directory. The settings file has systemd's syntax, so it cannot be sourced.
data_dir() {
    settings=$(grep -s '^ORLOP_' /etc/orlop/orlop.env | tr -d "\"'\r")
    said=$(echo "$settings" | sed -n 's/^ORLOP_FLAGS=.*--data-dir[= ] *\([^ ]*\).*/\1/p' | tail -n 1)
    [ -n "$said" ] || said=$(echo "$settings" | sed -n 's/^ORLOP_DATA_DIR=//p' | tail -n 1)
    [ -n "$said" ] || said=$(grep -hs '' /etc/orlop/config.yaml /etc/orlop/config.yaml.d/*.y*ml | tr -d "\"'\r" |
        sed -n 's/^data-dir: *\([^ ]*\).*/\1/p' | tail -n 1)
    echo "${said:-/var/lib/orlop}"
}

# Fails with the reasons if a service is running that the binary $1 must not replace. Otherwise prints what an
# upgrade changes.
check_upgrade() {
    [ -d /run/systemd/system ] || return 0
    systemctl is-active --quiet orlop-server.service orlop-agent.service orlop-supervisor.service || return 0
    "$1" cluster fits --data-dir "$(data_dir)" >/dev/null || return
    systemctl is-active --quiet orlop-server.service || return 0
    "$1" cluster warnings --text --data-dir "$(data_dir)" >&2 || true
}

# Stops the node and its pods, and keeps objects, keys, images and volumes. $1 is the binary.
stop_node() {
    if [ -d /run/systemd/system ]; then
        systemctl disable --quiet --now orlop-server.service orlop-agent.service orlop-supervisor.service
    fi
    "$1" reset --keep-images --data-dir "$(data_dir)"
}

# Whether $1 is a node's data directory.
is_data() { [ -d "$1/pki" ]; }

# Deletes $1, or only the link if it is one. A disk at $1 itself is emptied. File systems below it keep their files.
delete_data() {
    [ ! -L "$1" ] || echo "$1 is a link. The keys and data in $(readlink -f -- "$1") are kept." >&2
    delete_path delete_entries "$1"
}

# Deletes what the host remembers of its data disks.
forget_disks() { rm -rf /var/lib/orlop-disks; }

# Like `delete_data`, but a disk at $1 keeps its files too.
delete_unless_mounted() { delete_path report_kept "$1"; }

report_kept() { echo "The file system that is mounted at $1 is kept." >&2; }

# Deletes $2, or calls $1 if it is a mount point. `rm --one-file-system` would enter a bind mount of the same disk, and
# skip Btrfs subvolumes, so this relies on the mount table.
delete_path() (
    [ -e "$2" ] || [ -L "$2" ] || exit 0
    parent=$(cd -P -- "$(dirname -- "$2")" && pwd) || exit
    path=${parent%/}/$(basename -- "$2")

    newline='
'
    points=$(cut -d ' ' -f 5 /proc/self/mountinfo) || exit
    # The kernel writes a blank as \040, which printf knows as \0040.
    points=$(printf '%b' "$(printf %s "$points" | sed 's/\\/\\0/g')") || exit

    case $newline$points$newline in
    *"$newline$path$newline"*) "$1" "$path" ;;
    *"$newline$path/"*) delete_entries "$path" ;;
    *) rm -rf -- "$path" ;;
    esac
)

delete_entries() (
    for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
        [ "$entry" = "$1/lost+found" ] || delete_unless_mounted "$entry" || exit
    done
)
