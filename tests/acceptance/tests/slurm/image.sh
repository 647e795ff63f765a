#!/bin/bash
# image.sh DIRECTORY writes DIRECTORY/image.tar, the image example.test/modules:1, with Debian's Environment Modules.
set -euo pipefail
sources=$(dirname "$0")
cd "$1"

mkdir root
dpkg-query --listfiles environment-modules tcl8.6 libtcl8.6 zlib1g libacl1 libselinux1 libpcre2-8-0 |
    grep '^/' | grep -v '/doc/\|/man/' |
    while read -r file; do [ ! -f "$file" ] || cp --parents "$file" root; done

# srun keeps the lines of tasks whole with GNU's sed and stdbuf, and BusyBox's seq has no formats.
cp --parents /usr/bin/{sed,seq,stdbuf} /usr/libexec/coreutils/libstdbuf.so root

"$sources/../pack-image.sh" example.test/modules:1 '"PATH=/usr/bin:/bin", "MODULEPATH=/srv/project/modules"'
