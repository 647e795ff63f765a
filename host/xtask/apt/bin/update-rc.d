#!/bin/sh
# Registers a new init script as disabled. One that is already registered keeps its links.
PATH=${PATH#*"${0%/*}:"}

[ "${2:-}" != defaults ] || set -- "$1" defaults-disabled
exec update-rc.d "$@"
