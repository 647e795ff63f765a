# Does for `sh` what bashrc.sh does for bash, and then runs the script.

cd() {
    _orlop_directory=
    for _orlop_directory; do :; done

    [ -n "$_orlop_directory" ] || /orlop/job/commands ''
    command cd "$@" 2>&8 || { /orlop/job/commands "$_orlop_directory"; return 1; }
} 8>&2 2>/dev/null

. "$0"
