# Gives a task of a step its variables, CPUs and GPUs.

# select_items LIST INDEXES: prints these entries of a list. Both have commas, and the first entry has the index 0.
select_items() {
    _fields= _rest=$2,
    while [ -n "${_rest#,}" ]; do _fields=${_fields:+$_fields,}$((${_rest%%,*} + 1)) _rest=${_rest#*,}; done
    [ -z "$_fields" ] || echo "$1" | cut -d, -f$_fields
}

# select_share LIST COUNT: prints the part of a list that belongs to this task, if each task has COUNT entries.
select_share() {
    echo "$1" | cut -d, -f$((SLURM_LOCALID * $2 + 1))-$(((SLURM_LOCALID + 1) * $2))
}

count_items() {
    set -- $(echo "$1" | tr , ' ')
    echo $#
}

# enter_task LOCALID
enter_task() {
    read_process self
    export SLURM_LOCALID=$1 SLURM_PROCID=$((_first + $1)) SLURM_TASK_PID=${_process%.*}
    export SLURM_GTIDS=$(seq -s, $_first $((_first + _count - 1))) SLURM_CPUS_ON_NODE=$(count_items $_cpus)

    unset CUDA_VISIBLE_DEVICES SLURM_GPUS_ON_NODE
    if [ -n "$_devices" ]; then
        export SLURM_GPUS_ON_NODE=$(count_items $_devices)
        [ "${_gpus_per_task:-0}" = 0 ] || _devices=$(select_share $_devices $_gpus_per_task)
        export SLURM_STEP_GPUS=$_devices CUDA_VISIBLE_DEVICES="$(select_items "$_job_devices" $_devices)"
    fi

    # As in Slurm, tasks that divide the step's CPUs exactly get their own. Each would otherwise use all of them.
    if [ -n "$_binds" ] && [ $((_count * _cpus_per_task)) = $SLURM_CPUS_ON_NODE ] && [ -n "$_job_cpu_list" ]; then
        _cpus=$(select_items $_job_cpu_list $(select_share $_cpus $_cpus_per_task))
        taskset -pc $_cpus $SLURM_TASK_PID >/dev/null 2>&1
    fi
}

# keep_exported LIST: applies `--export` without ALL. A task then has the pod's variables instead of the script's.
keep_exported() {
    _names=$(export -p | sed -n 's/^export \([A-Za-z_][A-Za-z0-9_]*\).*/\1/p')
    _kept=$(
        for _name in $_names; do
            case $_name in SLURM* | ORLOP_* | CUDA_VISIBLE_DEVICES | TMPDIR) continue ;; esac
            case ,$1, in *,$_name,*) ;; *) unset $_name ;; esac
        done
        export -p
    )

    unset $_names
    . /orlop/run/pod-environment
    eval "$_kept"
}

# exec_program PREFIX...: the program does not inherit the step's own variables.
exec_program() {
    _index=0
    while [ $_index -lt $_arguments ]; do
        eval "set -- \"\$@\" \"\$_argument$_index\"; unset _argument$_index"
        _index=$((_index + 1))
    done
    _only=$_exported
    unset $_passed
    [ -z "$_only" ] || { keep_exported "$_only"; exec "$@"; }

    # dash has dropped exported functions, and other names that it cannot assign.
    grep -qs ^unassignable /orlop/run/environment || exec "$@"
    . /orlop/job/inherit
    exec_inheriting unassignable '' "$@"
}
