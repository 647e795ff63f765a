# Runs the given command, or else a shell.

[ $# -gt 0 ] || set -- "$(command -v bash || echo /bin/sh)"
# An interactive bash does not read BASH_ENV, so it inherits the functions from one that does.
! command -v bash >/dev/null || set -- bash -c '"$@"' bash "$@"
exec_inheriting '*' '' "$@"
