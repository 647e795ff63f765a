#!/bin/sh
# Builds the base layer of all images: debian.sh DIRECTORY writes DIRECTORY/layer.tar. Needs mmdebstrap.
set -eu
mmdebstrap --quiet --variant=essential --mode=root \
  --include=postgresql-15,redis-server,nginx-light,docker-registry,apache2-utils \
  --include=rsyslog-kubernetes,python3,curl,bind9-host \
  --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' \
  --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/lib/postgresql/*/lib/bitcode/*' \
  --essential-hook='mkdir -p "$1/etc/postgresql-common"' \
  --essential-hook='echo create_main_cluster = false > "$1/etc/postgresql-common/createcluster.conf"' \
  --customize-hook='rm -f "$1"/usr/lib/*/libLLVM* "$1"/usr/lib/*/libz3* "$1"/usr/lib/postgresql/*/lib/llvmjit*' \
  --customize-hook='rm -f "$1/etc/resolv.conf" "$1/etc/hostname"' \
  bookworm "$1/layer.tar" http://deb.debian.org/debian
