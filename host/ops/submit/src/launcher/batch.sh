# Starts and stops the script, and copies its output.

# The launcher signals every process that it can see.
[ $$ = 1 ] || fail 'the job needs its own PID namespace'
_scripts= _stopping= _mailbox= _attempt=

# signal_all SIGNAL: spares the processes that copy output. Fails if there are no others.
signal_all() {
    _none=1
    for _process in /proc/[0-9]*; do
        if [ $_process = /proc/1 ] || [ $_process/fd/9 -ef /orlop/run ]; then continue; fi
        kill -$1 ${_process#/proc/} 2>/dev/null && _none=0
    done
    return $_none
}

# abort MESSAGE: fails the job from another process.
abort() {
    printf '%s\n' "$*" >/orlop/run/error
    kill -USR2 1
}

count_oom_kills() {
    grep -hs '^oom_kill ' /sys/fs/cgroup/memory.events /sys/fs/cgroup/memory/memory.oom_control
}
_oom_kills=$(count_oom_kills)

# With cgroup v1, the kernel kills only one process, and the script could continue without its results.
check_memory() {
    [ "$(count_oom_kills)" != "$_oom_kills" ] || return 0
    abort 'a process was killed at the memory limit; raise --mem'
    return 1
}

# The other nodes may still write to this path.
remove_mailbox() {
    [ ! -d "$_mailbox" ] || { mv "$_mailbox" "$_mailbox.old"; rm -rf "$_mailbox.old"; }
}

# The container ends with the launcher, so it waits for programs that save a checkpoint, and for the last output.
# They have the pod's grace period if the pod is stopped, and 5 s if the script has left them running.
finish() {
    _code=$?
    trap '' TERM USR2 PIPE
    [ ! -s /orlop/run/missing ] ||
        log "warning: the script called what this job lacks: $(sort -u /orlop/run/missing | head | paste -sd,)"
    [ ! -s /orlop/run/requeue ] || _stopping=1
    exec >/dev/null 2>&1
    [ -z "$_stopping" ] || true >/orlop/run/stopping

    signal_all TERM
    _deadline=$(($(date +%s) + 27)) _ticks=0
    while signal_all 0; do
        sleep 0.1
        [ -n "$_stopping" ] || [ $((_ticks += 1)) -lt 50 ] || signal_all KILL
        # The grace period ends after 30 s. Nothing else ends that of a job that has requeued itself.
        [ $(date +%s) -ge $_deadline ] || continue
        remove_mailbox
        [ $(date +%s) -lt $((_deadline + 3)) ] || signal_all KILL
    done
    remove_mailbox
    wait
    [ -z "$_attempt" ] || rm -f "$_attempt" "$_attempt.stop"

    check_memory
    for _message in /orlop/run/error /orlop/run/requeue; do
        [ -s $_message ] || continue
        cat $_message >/dev/termination-log
        exit $((_code ? _code : 1))
    done
    exit $_code
}

# A stopped script has not completed its work, whatever its own exit code is.
stop() {
    _stopping=1
    if [ -s /orlop/run/requeue ]; then
        log "$ORLOP_JOB was requeued at $(date)"
    else
        log "$ORLOP_JOB was stopped on $ORLOP_NODE_NAME at $(date); see \`orlop queue explain $ORLOP_JOB\`"
    fi
    exit 143
}

trap finish EXIT
trap stop TERM
trap 'fail "$(cat /orlop/run/error)"' USR2

# copy_output PIPE FILE TRUNCATE: copies a new pipe to the container's log and to a file.
copy_output() {
    mkdir -p -- "$(dirname -- "$2")" && true >>"$2" || fail "cannot write to $2; check --output and --error"
    case $2 in /*) eval "_$1=\$2" ;; *) eval "_$1=\$PWD/\$2" ;; esac
    [ $3 = 0 ] || true >"$2"

    # BusyBox's tee does not report errors in writing, so cat writes the file.
    mkfifo /orlop/run/$1 /orlop/run/$1.copy || exit
    (
        trap '' HUP TERM USR1 USR2
        tee /orlop/run/$1.copy </orlop/run/$1 &
        exec </orlop/run/$1.copy
        cat >>"$2" || { abort "cannot write all output to $2; free some space, or change --output"; cat >/dev/null; }
        wait
    ) 9</orlop/run &
}

# start_script MODE INTERPRETER ARGUMENT...
start_script() {
    _mode=$1
    _program=$(PATH=$_path; command -v "$2" || command -v "${2##*/}") ||
        fail "the image has no $2; change the script's first line, or --image"
    shift 2

    if [ "${_program##*/}" != sh ]; then
        set -- "$_program" "$@"
    elif [ -n "$_modules" ] && command -v bash >/dev/null; then
        # As on systems whose /bin/sh is bash, the script can use `module`.
        set -- bash "$@"
    else
        _options=
        while [ "$1" != /orlop/job/slurm_script ]; do
            case $1 in - | --) ;; *) _options="$_options $1" ;; esac
            shift
        done
        set -- "$_program" $_options -c '. /orlop/job/shrc' "$@"
    fi

    # A shell starts background processes with these signals ignored. Only GNU env can undo that.
    _prefix=
    if env --default-signal=INT true 2>/dev/null; then _prefix='env --default-signal=INT,QUIT'; fi
    # In a session of its own, the script's `kill 0` does not reach the launcher.
    if command -v setsid >/dev/null; then _prefix="setsid $_prefix"; fi

    if [ $_mode = per-task ]; then
        tasks_before $((_node + 1))
        while [ $SLURM_PROCID -lt $_count ]; do
            export RANK=$SLURM_PROCID LOCAL_RANK=$SLURM_LOCALID
            exec_script "$@" &
            _scripts="$_scripts $!" SLURM_PROCID=$((SLURM_PROCID + 1)) SLURM_LOCALID=$((SLURM_LOCALID + 1))
        done
    else
        [ $_mode = once ] || export RANK=$_node
        exec_script "$@" &
        _scripts=$!
    fi
    echo $_scripts >/orlop/run/scripts
}

exec_script() {
    read -r SLURM_TASK_PID _rest </proc/self/stat
    export SLURM_TASK_PID
    exec_inheriting '*' "$_prefix" "$@"
}

# Exits as soon as one copy of the script fails, because the others may wait for it forever.
wait_for_script() {
    set -- $_scripts
    while [ $# -gt 1 ]; do
        sleep 1
        for _process; do
            shift
            if [ -e /proc/$_process ]; then set -- "$@" $_process; else wait $_process || exit; fi
        done
    done
    [ $# = 0 ] || wait $1 || exit
}
