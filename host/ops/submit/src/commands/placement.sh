# Gives the tasks of a step their nodes, CPUs and GPUs. Steps that run at the same time do not share them.
# A file in /orlop/run/slots names the process that holds one CPU or GPU, which is free again when that process ends.

# Sets the numbers of tasks and nodes as Slurm does: the job's number of tasks precedes --ntasks-per-node.
size_step() {
    : "${_nnodes:=$((_job_nodes - _relative))}" "${_ntasks:=$((_nnodes * ${_per_node:-1}))}"
    [ $_nnodes -le $_ntasks ] || _nnodes=$_ntasks
    [ $_nnodes -gt 0 ] || abort 'srun needs at least one node and one task'
    [ -z "$_step_gpus" ] || _gpus_per_node=$(((_step_gpus + _nnodes - 1) / _nnodes))

    _most=$(((_ntasks + _nnodes - 1) / _nnodes))
    [ $_most -le ${_per_node:-$_most} ] || echo "srun: ignoring --ntasks-per-node, because the step has $_ntasks tasks" >&2

    if [ -n "$_cpus_per_task" ]; then
        _exact=1
        export SLURM_CPUS_PER_TASK=$_cpus_per_task
    else
        _cpus_per_task=$((_most * _job_cpus_per_task <= _job_cpus ? _job_cpus_per_task : 1))
    fi
}

# Sets _candidates to the numbers of the nodes that the step may use.
list_candidates() {
    _candidates=
    for _name in $(echo "$_required" | tr , ' '); do
        _name=${_name%%.*}
        case ,$_job_hosts, in
            *,"$_name"[.,]*) _candidates="$_candidates $((_job_nodes > 1 ? ${_name##*-} : 0))" ;;
            *) abort "srun --nodelist: $_name is not among the names that \`scontrol show hostnames\` prints" ;;
        esac
    done

    for _node in $(seq $_relative $((_job_nodes - 1))); do
        set -- $_candidates
        [ -z "$_required" ] || [ $# -lt $_nnodes ] || break
        case "$_candidates " in *" $_node "*) ;; *) _candidates="$_candidates $_node" ;; esac
    done
    _candidates=$(printf '%s\n' $_candidates | sort -nu)
}

# find_slots PREFIX TOTAL WANTED: adds free slots to _claims, and sets _slots to their numbers.
find_slots() {
    _slots= _slot=0 _found=0
    while [ $_found -lt $3 ]; do
        [ $_slot -lt $2 ] || return 1
        _holder=
        [ -n "$_shares" ] || [ ! -e /orlop/run/slots/$1-$_slot ] || read -r _holder </orlop/run/slots/$1-$_slot

        if [ ! -e /proc/$_holder/exe ]; then
            _slots=${_slots:+$_slots,}$_slot _claims="$_claims $1-$_slot" _found=$((_found + 1))
        fi
        _slot=$((_slot + 1))
    done
}

# Sets _layout to NODE:TASKS:CPUS:GPUS for each node, with lists of slots. The first nodes get the tasks that cannot be divided evenly.
place() {
    _layout= _claims= _placed=0
    for _node in $_candidates; do
        _count=$((_ntasks / _nnodes + (_placed < _ntasks % _nnodes)))
        _wanted=$((_count * _cpus_per_task)) _earlier=$_claims
        [ -n "$_exact" ] || [ $_wanted -gt $_job_cpus ] || _wanted=$_job_cpus

        if find_slots cpu-$_node $_job_cpus $_wanted && _cpus=$_slots &&
            find_slots gpu-$_node $_job_gpus $((_count * ${_gpus_per_task:-0} + _gpus_per_node)); then
            # Steps that ask for no GPUs share those that the job has asked for.
            [ -n "$_slots" ] || [ $_default_gpus = 0 ] || _slots=$(seq -s, 0 $((_default_gpus - 1)))
            _layout="$_layout $_node:$_count:$_cpus:$_slots" _placed=$((_placed + 1))
            [ $_placed -lt $_nnodes ] || return 0
        else
            _claims=$_earlier
        fi
    done
    return 1
}

# read_part PART: sets the variables for one entry of _layout.
read_part() {
    _node=${1%%:*} _count=${1#*:} _devices=${1##*:}
    _cpus=${_count#*:} _count=${_count%%:*}
    _cpus=${_cpus%:*}
}

# Waits until the step has its slots, and sets _step to its number.
allocate() {
    size_step
    list_candidates
    _shares=1
    if ! place; then
        echo 'srun: error: the step asks for more nodes, CPUs or GPUs than the job has' >&2
        exit 1
    fi

    _shares=$_overlap _binds=1
    case $_overlap,$_binding in 1,* | *,no | *,none*) _binds= ;; esac
    while :; do
        until ln -s /proc/$$/exe /orlop/run/lock 2>/dev/null; do
            sleep 0.1
            [ ! -L /orlop/run/lock ] || [ -e /orlop/run/lock ] || [ ! -L /orlop/run/lock ] || rm -f /orlop/run/lock
        done
        place && break
        rm /orlop/run/lock
        sleep 1
    done

    [ -n "$_overlap" ] || for _slot in $_claims; do echo $$ >/orlop/run/slots/$_slot; done
    read -r _step </orlop/run/steps
    echo $((_step + 1)) >/orlop/run/steps
    rm /orlop/run/lock
}
