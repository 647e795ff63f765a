# Functions for removing both the Debian package and the tarball.

# Prints the services' data directory. The settings file has systemd's syntax, so it cannot be sourced.
data_dir() {
    settings=$(grep -s '^ORLOP_' /etc/orlop/orlop.env | tr -d "\"'\r")
    said=$(echo "$settings" | sed -n 's/^ORLOP_FLAGS=.*--data-dir[= ] *\([^ ]*\).*/\1/p' | tail -n 1)
    [ -n "$said" ] || said=$(echo "$settings" | sed -n 's/^ORLOP_DATA_DIR=//p' | tail -n 1)
    [ -n "$said" ] || said=$(grep -hs '' /etc/orlop/config.yaml /etc/orlop/config.yaml.d/*.y*ml | tr -d "\"'\r" |
        sed -n 's/^data-dir: *\([^ ]*\).*/\1/p' | tail -n 1)
    echo "${said:-/var/lib/orlop}"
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

# Does not descend into other file systems that are mounted below it.
delete_data() { rm -rf --one-file-system -- "$1"; }
