# Runs the given command, or else a shell.

[ $# -gt 0 ] || set -- "$(command -v bash || echo /bin/sh)"
exec "$@"
