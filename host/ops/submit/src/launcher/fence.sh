# A node that the masters have given up may still run an attempt. So each pod has a file in the home while it runs,
# named JOB.ID.RESTARTS.NODE.RANDOM. A successor renames that file, which makes the pod stop.

_attempts=$HOME/.local/state/orlop

# supersede FILE
supersede() {
    [ -e "$1" ] || return 0
    _awaited="$_awaited ${1##*/}"
    [ "${1##*.}" = stop ] || mv "$1" "$1.stop" 2>/dev/null || [ ! -e "$1" ] || fail "cannot rename $1"
}

# The file of a pod on a dead node remains. A pod that runs sees the new name within 2 s.
await_predecessors() {
    _ticks=0
    for _name in $_awaited; do
        while [ -e "$_attempts/${_name%.stop}.stop" ] && [ $((_ticks += 1)) -le 6 ]; do sleep 1; done
    done
    [ -z "$_awaited" ] || find "$_attempts" -maxdepth 1 -type f -size 0 -mtime +90 -exec rm -f {} +
}

watch_attempt() {
    # Opening the directory invalidates NFS's cache of it.
    until true <"$_attempts" && [ -e "$_attempt.stop" ]; do sleep 2; done
    kill -KILL -1
    # The launcher is already exiting, and the next signal can end it before it has removed the file.
    rm -f "$_attempt.stop"
    abort 'a later attempt or a dependent job has started'
} 2>/dev/null

# fence JOB...: stops these jobs and the earlier attempts of this one.
fence() {
    _awaited=
    for _job; do
        for _file in "$_attempts/$_job".*; do supersede "$_file"; done
    done
    for _file in "$_attempts/$ORLOP_JOB.$_id".*; do
        _name=${_file#"$_attempts/$ORLOP_JOB.$_id."}
        case $_name in
            '*') ;;
            $_restarts.$_node.*) supersede "$_file" ;;
            *) [ ${_name%%.*} -ge $_restarts ] || supersede "$_file" ;;
        esac
    done
    await_predecessors

    # A job that writes only to a project directory must start with a full home too.
    if mkdir -p "$_attempts" && _attempt=$(mktemp "$_attempts/$ORLOP_JOB.$_id.$_restarts.$_node.XXXXXX"); then
        watch_attempt &
    else
        log "cannot write to $HOME, so this attempt cannot be stopped if its node is cut off"
    fi
}
