# sbatch, scancel and `scontrol requeue`. For other jobs, they run the node's `orlop` with the submitter's kubeconfig,
# so they have exactly that user's permissions.

# client COMMAND ARGUMENT...
client() {
    if [ ! -e /orlop/client/orlop ]; then
        echo "$1: error: the node $ORLOP_NODE_NAME does not provide it; see \`kubectl describe pod\`" >&2
        return 1
    fi

    _command=$1
    shift
    KUBECONFIG=$_job_kubeconfig LD_PRELOAD= /orlop/client/loader --library-path /orlop/client /orlop/client/orlop \
        queue $_command "--context=$_job_context" "--namespace=$_job_namespace" "$@"
}

sbatch() {
    # This shell has dropped exported functions, but the kernel still has the variables with which it started.
    client sbatch "--queue=$_job_queue" "--image=$_job_image" --environment=/proc/$$/environ \
        --receipt=/orlop/run/submitted-$$ -- "$@"
    _code=$?

    # With --wait, the code can be that of the submitted job.
    rm /orlop/run/submitted-$$ 2>/dev/null || fail_later 'sbatch has not submitted a job; see the output'
    exit $_code
}

read_scancel_options() {
    _signal= _target=steps _jobs=
    while [ $# -gt 0 ]; do
        case $1 in
            -s | --signal) _signal=$2; shift ;;
            --signal=*) _signal=${1#*=} ;;
            -s*) _signal=${1#-s} ;;
            -b | --batch) _target=batch ;;
            -f | --full) _target=full ;;
            -Q | --quiet | -v | --verbose | '') ;;
            *[!0-9_,]*) unsupported "scancel $1" 'it takes job IDs, --signal, --batch and --full' ;;
            *) _jobs="$_jobs $(echo "$1" | tr , ' ')" ;;
        esac
        [ $# = 0 ] || shift
    done

    _signal=$(printf %s "$_signal" | tr a-z A-Z) && _signal=${_signal#SIG}
    case $_signal in KILL | 9) _signal= ;; esac
    # Unlike `kill`, this sends nothing.
    [ -z "$_signal" ] || (trap : "$_signal") 2>/dev/null || abort "scancel: there is no signal $_signal"
}

scancel() {
    read_scancel_options "$@"
    [ -n "$_jobs" ] || { echo 'scancel: error: No job identification provided' >&2; exit 1; }

    _others= _has_own=
    for _job in $_jobs; do
        # As in Slurm, the ID of an array stands for all its tasks, although the last task has it too.
        if [ $_job = "$_job_array" ] || ! is_own_job $_job; then
            _others="$_others $_job"
        else
            _has_own=1 _own=${_job_array:-$_job_id}${_job_task:+_$_job_task}
        fi
    done

    if [ -n "$_signal" ] && [ -n "$_has_own" ] && [ $_job_nodes = 1 ]; then
        _is_local=1
    else
        _is_local= _others="$_others ${_has_own:+$_own}"
    fi

    # The job may be among the targets. This process must report a failure even then, and its child inherits the trap.
    trap '' TERM $_signal
    set -- $_others
    [ $# = 0 ] || client scancel ${_signal:+--signal=$_signal --target=$_target} "$@" ||
        abort 'scancel has failed; see the output'
    [ -z "$_is_local" ] || signal_node $_target $_signal

    # The node stops a cancelled job a moment later. The script must not continue until then.
    case $_signal:$_has_own:"$_jobs " in :1:* | ::*" ${_job_array:-none} "*)
        until [ -e /orlop/run/stopping ]; do sleep 0.2; done
        ;;
    esac
}

# The Job controller starts the next attempt when a pod ends with this message. It is written now, because the
# launcher is killed if the script uses up the grace period.
requeue() {
    if [ -z "$_job_may_requeue" ] || [ -n "$_job_is_shell" ]; then
        echo "Requested operation is presently disabled for job $_job_id" >&2
        exit 1
    fi

    trap '' TERM
    printf orlop.dev/requeue | tee /orlop/run/requeue >/dev/termination-log || abort 'cannot requeue the job'
    kill -TERM 1
}
