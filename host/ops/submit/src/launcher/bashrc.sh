# bash reads this before every script. After a failed `cd`, the script would continue in another directory.

[ -z "${ORLOP_BASH_ENV-}" ] || . "$ORLOP_BASH_ENV"

# The redirections hide these functions from `set -x`.
cd() { _orlop_enter cd "$@"; } 8>&2 2>/dev/null
pushd() { _orlop_enter pushd "$@"; } 8>&2 2>/dev/null

_orlop_enter() {
    local file=${BASH_SOURCE[2]-} line=${BASH_LINENO[1]} directory=${*: -1} error
    case $#$directory in 1"$1" | ?-[-LPe]) directory= ;; esac

    [ -n "$directory" ] || /orlop/job/commands '' "$file" "$line" 2>&8
    builtin "$@" && return

    error=$(builtin "$@" 2>&1) || true
    echo "${file:-$0}: line $line: ${error#*: line *: }" >&8
    /orlop/job/commands "$directory" "$file" "$line" 2>&8
    return 1
}

# Lmod replaces BASH_ENV.
export -f cd pushd _orlop_enter
