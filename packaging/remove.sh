# What removing the Debian package and removing the tarball have in common.

# The data folder as the services know it. The file is systemd's and no script, so it is not sourced.
data_dir() {
    settings=$(grep -s '^ORLOP_' /etc/orlop/orlop.env | tr -d "\"'\r")
    said=$(echo "$settings" | sed -n 's/^ORLOP_FLAGS=.*--data-dir[= ] *\([^ ]*\).*/\1/p' | tail -n 1)
    [ -n "$said" ] || said=$(echo "$settings" | sed -n 's/^ORLOP_DATA_DIR=//p' | tail -n 1)
    echo "${said:-/var/lib/orlop}"
}

# Ends the node and its pods; objects, keys, images and volumes stay. $1 is the program.
stop_node() {
    if [ -d /run/systemd/system ]; then
        systemctl disable --quiet --now orlop-server.service orlop-agent.service orlop-supervisor.service
    fi
    "$1" reset --keep-images --data-dir "$(data_dir)"
}

# Whether a node has kept its things in $1.
is_data() { [ -d "$1/pki" ]; }

# What is mounted below it belongs to somebody else.
delete_data() { rm -rf --one-file-system -- "$1"; }
