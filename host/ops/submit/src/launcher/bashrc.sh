# bash reads this before every script. After a failed `cd`, the script would continue in another directory.

# `bash -x` traces only the script.
{ _orlop_options=$-; set +x; } 2>/dev/null
[ -z "${ORLOP_BASH_ENV-}" ] || . "$ORLOP_BASH_ENV"
[ ! -r "${ORLOP_USER_BASH_ENV-}" ] || . "$ORLOP_USER_BASH_ENV"

# The redirections hide these functions from `set -x`.
cd() { _orlop_enter cd "$@"; } 8>&2 2>/dev/null
pushd() { _orlop_enter pushd "$@"; } 8>&2 2>/dev/null

_orlop_enter() {
    [[ $- != *i* ]] || { builtin "$@" 2>&8; return; }
    local file=${BASH_SOURCE[2]-} line=${BASH_LINENO[1]} directory=${*: -1} error
    case $#$directory in 1"$1" | ?-[-LPe]) directory= ;; esac

    [ -n "$directory" ] || /orlop/job/commands check_directory '' "$file" "$line" 2>&8
    builtin "$@" && return

    error=$(builtin "$@" 2>&1) || true
    echo "${file:-$0}: line $line: ${error#*: line *: }" >&8

    # A shell ignores `set -e` exactly where the script tests the status. Under the script's own, it exits here.
    (trap - ERR; set -e; false; true)
    [ $? != 0 ] || return 1

    # With -T, the trap also runs in a subshell.
    _orlop_options=$- _orlop_failure=("$directory" "$file" "$line")
    set -T
    trap '{ _orlop_check_next; } 8>&2 2>/dev/null' DEBUG
    return 1
}

# Runs before the command that follows a failed `cd`. Only a test or an assignment of its status may run.
_orlop_check_next() {
    [[ ${FUNCNAME[1]-} != _orlop_enter ]] || return 0
    trap - DEBUG
    [[ $_orlop_options = *T* ]] || set +T

    case $BASH_COMMAND in
        '['*'$?'* | 'test '*'$?'* | '(('*'$?'* | 'case '*'$?'*) ;;
        *) [[ ${BASH_COMMAND#local } =~ ^[[:alnum:]_]+=\"?\$\?\"?$ ]] ||
            /orlop/job/commands check_directory "${_orlop_failure[@]}" 2>&8 ;;
    esac
}

# A program with the name `module` would mislead a script that tests for it.
command_not_found_handle() {
    case $1 in module | ml) /orlop/job/commands missing 127 $1 'the image has no modules, so choose an --image' 2>&8; return ;; esac
    echo "${BASH_SOURCE[1]:-$0}: line ${BASH_LINENO[0]}: $1: command not found" >&8
    return 127
} 8>&2 2>/dev/null

# Lmod replaces BASH_ENV.
export -f cd pushd _orlop_enter _orlop_check_next command_not_found_handle
[[ $_orlop_options != *x* ]] || set -x
