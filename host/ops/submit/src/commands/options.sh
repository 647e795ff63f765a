# Reads the options of srun. One that would change the result, and is not implemented, fails the job.

need_number() {
    case $_value in '' | 0?* | *[!0-9]*) abort "srun $_option needs a number, not '$_value'" ;; esac
}

# Sets _argument0, _argument1 and so on to the program and its arguments, and _arguments to their number.
read_options() {
    _ntasks=${SLURM_NTASKS:-$SLURM_NPROCS} _nnodes= _per_node= _cpus_per_task=$SRUN_CPUS_PER_TASK _relative=0 _required=
    _gpus_per_task=${SLURM_GPUS_PER_TASK##*:} _gpus_per_node=0 _step_gpus= _default_gpus=$_job_step_gpus
    _mpi=$SLURM_MPI_TYPE _wait=0 _binding=$SLURM_CPU_BIND _export=${SRUN_EXPORT_ENV:-${SLURM_EXPORT_ENV:-ALL}}
    _exact= _overlap= _label=$SLURM_LABELIO _kill=${SLURM_KILL_BAD_EXIT#0} _output= _error= _is_buffered=1
    read_input_variables

    while [ $# -gt 0 ]; do
        _option=$1 _value= _has_value=1
        case $1 in
            --) shift; break ;;
            --*=*) _option=${1%%=*} _value=${1#*=} ;;
            -[luvQ]?*) _value=${1#??}; shift; set -- "${_option%"$_value"}" "-$_value" "$@"; continue ;;
            --* | -?) _has_value= ;;
            -*) _value=${1#??} _option=${1%"${1#??}"} ;;
            *) break ;;
        esac
        shift

        read_flag && continue
        [ -n "$_has_value" ] || [ $# = 0 ] || { _value=$1; shift; }
        read_value
    done

    read_exports
    case $_error in '' | "$_output") _error= _is_merged=1 ;; *) _is_merged= ;; esac
    [ $# -gt 0 ] || abort 'srun needs a program'
    if ! command -v "$1" >/dev/null && [ -f "./$1" ]; then _value=./$1; shift; set -- "$_value" "$@"; fi

    _arguments=0
    for _value; do
        export "_argument$_arguments=$_value"
        _arguments=$((_arguments + 1))
    done
}

# A script can also set srun's options through these variables.
read_input_variables() {
    [ "${SLURM_JOB_NUM_NODES:-$_job_nodes}" = $_job_nodes ] || set -- "--nodes=$SLURM_JOB_NUM_NODES"
    for _name in DISTRIBUTION:distribution GRES:gres STEP_GRES:gres GPU_BIND:gpu-bind WAIT:wait EXACT:exact \
        EXCLUSIVE:exclusive OVERLAP:overlap OVERCOMMIT:overcommit UNBUFFEREDIO:unbuffered STDINMODE:input \
        STDOUTMODE:output STDERRMODE:error REMOTE_CWD:chdir WORKING_DIR:chdir TIMELIMIT:time PROLOG:prolog \
        EPILOG:epilog TASK_PROLOG:task-prolog TASK_EPILOG:task-epilog NTASKS_PER_GPU:ntasks-per-gpu; do
        eval "_value=\$SLURM_${_name%:*}"
        [ -z "$_value" ] || set -- "$@" "--${_name#*:}=$_value"
    done

    for _option; do
        _value=${_option#*=} _option=${_option%%=*}
        read_flag || read_value
    done
}

# Leaves the number of [TYPE:]COUNT in _value. A step cannot choose among the GPUs of its job.
need_gpus() {
    case $_value in *:*)
        [ "${_value%:*}" = "$_job_gpu_type" ] || abort "srun $_option names a GPU type that the job has not asked for"
        _value=${_value##*:}
        ;;
    esac
    need_number
    _gpus_per_task= _default_gpus=0
}

read_flag() {
    case $_option in
        -l | --label) _label=1 ;;
        -K | --kill-on-bad-exit) [ "$_value" = 0 ] || _kill=1 ;;
        --exact | --exclusive) _exact=1 ;;
        --overlap) _overlap=1 ;;
        -u | --unbuffered) _is_buffered= ;;
        # Open MPI chooses its options for srun by this version.
        -V | --version) echo 'slurm 22.05.8 (Orlop)'; exit ;;
        -v | --verbose | -Q | --quiet) ;;
        *) return 1 ;;
    esac
}

read_value() {
    case $_option=$_value in
        -n=* | --ntasks=*) need_number; _ntasks=$_value ;;
        -N=* | --nodes=*) _value=${_value%-"${_value%-*}"}; need_number; _nnodes=$_value ;;
        --ntasks-per-node=* | --tasks-per-node=*) need_number; _per_node=$_value ;;
        -c=* | --cpus-per-task=*) need_number; _cpus_per_task=$_value ;;
        -r=* | --relative=*) need_number; _relative=$_value ;;
        -w=* | --nodelist=*) _required=$_value ;;

        --gres=none) _gpus_per_task= _default_gpus=0 ;;
        --gres=gpu) _value=1; need_gpus; _gpus_per_node=1 ;;
        --gres=gpu:* | --gpus-per-node=*) _value=${_value#gpu:}; need_gpus; _gpus_per_node=$_value ;;
        -G=* | --gpus=*) need_gpus; _step_gpus=$_value ;;
        --gpus-per-task=*) need_gpus; _gpus_per_task=$_value ;;

        -o=none | --output=none) _output=/dev/null ;;
        -e=none | --error=none) _error=/dev/null ;;
        -o=* | --output=*) _output=$_value ;;
        -e=* | --error=*) _error=$_value ;;
        -D=* | --chdir=*) cd "$_value" || abort "srun cannot enter $_value"; unset OLDPWD ;;
        -i=none | --input=none) exec </dev/null ;;
        --export=*) _export=$_value ;;
        --cpu[-_]bind=*) _binding=$_value ;;
        -W=* | --wait=*) need_number; _wait=$_value ;;
        --mpi=*) _mpi=$_value ;;

        -m=block* | --distribution=block* | --jobid="$SLURM_JOB_ID" | --gpu-bind=none) ;;
        --mem[-_]bind=* | --hint=* | --threads-per-core=* | --mem=* | --mem-per-[cg]pu=*) ;;
        -J=* | --job-name=* | -p=* | --partition=* | -A=* | --account=* | -q=* | --qos=*) ;;
        *) abort "srun $_option is not supported in this form; remove it" ;;
    esac
}

# Applies the values in _export. Without ALL, it sets _exported to the names that the tasks keep.
read_exports() {
    case ,$_export, in *,[Aa][Ll][Ll],*) _exported= ;; *) _exported=NONE ;; esac

    _rest=$_export,
    while [ -n "$_rest" ]; do
        _value=${_rest%%,*} _rest=${_rest#*,}
        _exported=${_exported:+$_exported,${_value%%=*}}
        # As in Slurm, the caller's values take precedence with ALL.
        case $_value in *=*) [ -z "$_exported" ] && env | grep -q "^${_value%%=*}=" || export "$_value" ;; esac
    done
}
