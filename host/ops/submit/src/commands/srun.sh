# srun: starts a step. Other nodes get their part through the mailbox that workers.sh serves.

# The variables that tasks.sh needs.
_passed='_arguments _directory _workdir _first _count _cpus _cpus_per_task _binds _devices _gpus_per_task'
_passed="$_passed _label _kill _exported _output _error _is_merged _is_buffered"

export_step() {
    _names= _counts= _previous= _repeats=0
    for _part in $_layout :::; do
        read_part $_part
        if [ "$_count" != "$_previous" ] && [ $_repeats -gt 0 ]; then
            _counts=${_counts:+$_counts,}$_previous
            [ $_repeats = 1 ] || _counts="$_counts(x$_repeats)"
            _repeats=0
        fi
        _previous=$_count _repeats=$((_repeats + 1))
        [ -z "$_node" ] || _names=${_names:+$_names,}$(host_of $_node)
    done

    export SLURM_STEP_ID=$_step SLURM_STEPID=$_step SLURM_STEP_NODELIST=$_names
    export SLURM_NTASKS=$_ntasks SLURM_NPROCS=$_ntasks SLURM_STEP_NUM_TASKS=$_ntasks
    export SLURM_NNODES=$_nnodes SLURM_STEP_NUM_NODES=$_nnodes
    export SLURM_TASKS_PER_NODE="$_counts" SLURM_STEP_TASKS_PER_NODE="$_counts"
}

host_of() {
    echo "$_job_hosts" | cut -d, -f$(($1 + 1))
}

# write_request NODE: writes the script that runs the tasks of one node. That node sets the variables that describe it.
write_request() {
    unset HOSTNAME JOB_COMPLETION_INDEX SLURMD_NODENAME SLURM_TOPOLOGY_ADDR ORLOP_NODE_NAME
    unset NVIDIA_VISIBLE_DEVICES CUDA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES
    [ "$ORLOP_LAUNCH:$NODE_RANK" != once:0 ] || export NODE_RANK=$1 PET_NODE_RANK=$1
    export $_passed

    {
        export -p
        echo "umask $(umask); ulimit -S -s $(ulimit -s); ulimit -S -n $(ulimit -n)"
        [ $1 = 0 ] || echo 'exec >"$_directory/'$1'.out" 2>"$_directory/'$1'.err"'
        echo '. /orlop/job/commands'
    } >"$_directory/$1" || abort "srun cannot write to $_directory"
}

# relay NODE: passes the request to another node, copies its output, and exits with its code.
relay() {
    trap '' HUP INT TERM USR1 USR2
    _request=$ORLOP_MAILBOX/$1.step-$_step
    true >"$_directory/$1.out" && true >"$_directory/$1.err" && mv "$_directory/$1" "$_request.request" ||
        abort "srun cannot write to $ORLOP_MAILBOX"
    exec 6<"$_directory/$1.out" 7<"$_directory/$1.err"
    [ -z "$_is_buffered" ] || buffer_lines /orlop/run/lines-$_step-node-$1

    _is_done=
    until [ -n "$_is_done" ]; do
        [ -s "$_request.code" ] && _is_done=1 || sleep 0.5
        [ -d "$_directory" ] || exit
        # Opening a file again invalidates NFS's cache of it.
        true <"$_directory/$1.out" <"$_directory/$1.err"
        cat <&6
        cat <&7 >&2
    done

    read -r _code <"$_request.code"
    rm -f "$_request".*
    exec >&- 2>&-
    until await_lines /orlop/run/lines-$_step-node-$1; do :; done
    exit "$_code"
}

# Exits with the highest code of these processes.
wait_for_parts() {
    _code=0
    for _part; do
        # A signal interrupts `wait`.
        while _signalled=; wait $_part; _exit=$?; [ -n "$_signalled" ] && [ -e /proc/$_part ]; do :; done
        _code=$((_exit > _code ? _exit : _code))
    done
    rm -rf "$_directory"
    exit $_code
}

# When the job is stopped, each node signals its own tasks. Only this node knows of a requeue.
forward() {
    [ -e /orlop/run/stopping ] && [ ! -e /orlop/run/requeue ] || echo $1 >>"$_directory/signals"
    _signalled=1
}

# Implements --wait.
kill_stragglers() {
    until [ -e "$_directory/ended" ] || [ ! -d "$_directory" ]; do sleep 1; done
    while [ -d "$_directory" ] && [ $((_wait -= 1)) -ge 0 ]; do sleep 1; done
    echo KILL >>"$_directory/signals"
}

start_parts() {
    _directory=${ORLOP_MAILBOX:-/orlop/run}/step-$_step _workdir=$PWD
    mkdir "$_directory" && true >"$_directory/signals" && cat >"$_directory/input" ||
        abort "srun cannot write to $_directory"
    for _signal in HUP INT TERM USR1 USR2; do trap "forward $_signal" $_signal; done

    _parts= _first=0 SLURM_NODEID=0
    for _part in $_layout; do
        read_part $_part
        (write_request $_node)
        if [ $_node = 0 ]; then
            mv "$_directory/0" "$_directory/0.running"
            /bin/sh "$_directory/0.running" &
        else
            relay $_node &
        fi
        _parts="$_parts $!" _first=$((_first + _count)) SLURM_NODEID=$((SLURM_NODEID + 1))
    done
    if [ $_wait != 0 ]; then kill_stragglers >/dev/null 2>&1 & fi
    wait_for_parts $_parts
}

srun() {
    read_options "$@"
    [ -z "$SLURM_STEP_ID" ] || abort 'a task of srun cannot call srun'
    [ $_job_copies = 1 ] || abort 'srun needs a script that runs only once; submit it with --launch=once'

    mark step
    allocate
    export_step
    [ $_ntasks -gt 1 ] && has_line_buffering || _is_buffered=
    redirect shared
    if uses_mpi; then exec_mpirun; fi

    # A single task on this node needs no supervision.
    [ "${_layout%%:*}:$_ntasks$_label" = ' 0:1' ] || start_parts
    _first=0
    read_part $_layout
    enter_task 0
    redirect
    mark task
    exec_program
}
