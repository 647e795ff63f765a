# Runs the tasks of a step on one node.

# Has signals for the tasks, one on each line.
_signals=$_directory/signals

# expand PATTERN: sets _file to the name of an output file.
expand() {
    _file= _rest=$1
    while [ "$_rest" != "${_rest#*%}" ]; do
        _file=$_file${_rest%%\%*} _rest=${_rest#*%}
        case $_rest in
            t*) _file=$_file$SLURM_PROCID ;;
            j*) _file=$_file$_job_id ;;
            J*) _file=$_file$_job_id.$SLURM_STEP_ID ;;
            s*) _file=$_file$SLURM_STEP_ID ;;
            x*) _file=$_file$SLURM_JOB_NAME ;;
            A*) _file=$_file${_job_array:-$_job_id} ;;
            a*) _file=$_file${_job_task:-0} ;;
            *) abort "srun can expand only %t, %j, %J, %s, %x, %A and %a in $1" ;;
        esac
        _rest=${_rest#?}
    done
    _file=$_file$_rest
}

# Applies --output and --error, and forgets them. With an argument, those for each task are left for later.
redirect() {
    case $1$_output in '' | shared | shared*%t*) ;; *)
        expand "$_output"
        command exec >"$_file" || abort "srun cannot write to $_file"
        [ -z "$_is_merged" ] || exec 2>&1
        _output=
        ;;
    esac
    case $1$_error in '' | shared | shared*%t*) ;; *)
        expand "$_error"
        command exec 2>"$_file" || abort "srun cannot write to $_file"
        _error=
        ;;
    esac
}

start_task() {
    enter_task $1
    # No other task writes to this file, and two pipes would reorder its output and errors.
    case $_is_merged:$_output in 1:?*) _is_buffered= ;; esac
    redirect

    _last=$((SLURM_NTASKS - 1))
    [ -z "$_label" ] || _label=$(printf "%${#_last}d: " $SLURM_PROCID)
    [ -z "$_label$_is_buffered" ] || buffer_lines /orlop/run/lines-$SLURM_STEP_ID-task.$1 "$_label"

    mark task
    # In a session of its own, signals reach its children too.
    exec_program $(command -v setsid)
}

# Sets _code to the highest exit code of the tasks.
supervise_tasks() {
    exec 6<"$_signals"
    _code=0
    while [ $# -gt 0 ]; do
        sleep 0.2
        while read -r _signal <&6; do
            for _task; do kill -$_signal -$_task 2>/dev/null || kill -$_signal $_task 2>/dev/null; done
        done

        for _task; do
            shift
            if [ -e /proc/$_task ]; then set -- "$@" $_task; continue; fi
            wait $_task
            _exit=$?
            [ $_exit = 0 ] || echo "srun: $SLURMD_NODENAME: a task has exited with code $_exit" >&2
            _code=$((_exit > _code ? _exit : _code))
            true >"$_directory/ended"
            [ $_exit = 0 ] || [ -z "$_kill" ] || { echo TERM >>"$_signals"; _kill=; }
        done
    done
}

run_tasks() {
    cd "$_workdir" || abort "srun cannot enter $_workdir on $ORLOP_NODE_NAME; use a directory that the nodes share"
    unset OLDPWD

    # Only the tasks react to a signal.
    trap : HUP INT TERM USR1 USR2
    _tasks=
    for _local in $(seq 0 $((_count - 1))); do
        start_task $_local <"$_directory/input" &
        _tasks="$_tasks $!"
    done
    supervise_tasks $_tasks

    # As under Slurm, what a task has left running ends with the step. It would otherwise hold back the last line.
    _pipes=/orlop/run/lines-$SLURM_STEP_ID-task
    await_lines $_pipes || for _task in $_tasks; do kill -KILL -$_task 2>/dev/null; done
    await_lines $_pipes || echo "srun: $SLURMD_NODENAME: the tasks have ended, but their output has not" >&2
    exit $_code
}
