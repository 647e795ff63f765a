# check_directory PATH [SCRIPT LINE]: fails the job if a failed `cd`, or one without a path, may work for the user.
check_directory() {
    _script=${2:-/orlop/job/script} _line=${2:+$3}
    ! is_shared / && is_users_script "$_script" || exit 0

    if [ -z "$1" ]; then
        has_code '(^|[[:space:];({])(cd|pushd)[[:space:]]*($|[;&|)>]|2>)' && exit 0
        refuse 'the script calls cd with an empty path; check the variable or command that provides it'
    fi

    # `(cd DIR)` only tests a directory, and `$(cd DIR && pwd)` resolves it or is empty.
    [ -n "$_line" ] && has_code '\(cd [^;&|()]*\)|cd [^;&|]*&& *[/a-z]*pwd[^;&]*[)`]' && exit 0

    ! is_absent "$1" || exit 0

    _parent=$1
    until [ -e "$_parent" ] || [ -L "$_parent" ]; do _parent=$(dirname -- "$_parent"); done
    [ ! -e "$_parent" ] || ! is_shared "$(readlink -f -- "$_parent")" || exit 0
    refuse "the script enters $1, which the job cannot see; if it exists, ask an administrator to share it as a project"
}

# The scripts of the image were written for what the job sees.
is_users_script() {
    [ "$1" = /orlop/job/script ] || [ ! -f "$1" ] || [ -O "$1" ] || is_shared "$(readlink -f -- "$1")"
}

# has_code PATTERN: searches the line of the `cd` if it is known, and otherwise the whole script.
has_code() {
    sed -n "${_line}p" "$_script" | sed -E 's/(^|[[:space:]])#.*//' | grep -Eq "$1"
}

# The shell would otherwise run its traps, in the wrong directory.
refuse() {
    kill -STOP $PPID
    abort "$1"
}
