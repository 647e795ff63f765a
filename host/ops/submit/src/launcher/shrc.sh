# Does for `cd` in `sh` what bashrc.sh does in bash, and then runs the script.

cd() {
    _orlop_directory=
    for _orlop_directory; do :; done

    [ -n "$_orlop_directory" ] || /orlop/job/commands check_directory ''
    command cd "$@" 2>&8 && return

    # Under the script's own `set -e`, the shell exits here unless the status is tested.
    (set -e; false; true)
    [ $? = 0 ] || /orlop/job/commands check_directory "$_orlop_directory"
    return 1
} 8>&2 2>/dev/null

. "$0"
