# Sets the variables that differ between pods, and enters the working directory.
# The launcher's own variables start with an underscore, so that they do not overwrite the user's.

# The first process of a container ignores a signal that it does not handle, and would be killed 30 s later.
trap 'exit 143' TERM
. /orlop/job/inherit
_path=$PATH

log() { printf 'orlop: %s\n' "$*" >&2; }
fail() { log "$@"; printf '%s\n' "$*" >/dev/termination-log; exit 1; }

# list_variables PREFIX
list_variables() {
    export -p | sed -n "s/^export \($1[A-Za-z0-9_]*\)=.*/\1/p"
}

# tasks_before NODE: sets _count. The first nodes get the tasks that cannot be divided evenly.
tasks_before() {
    _count=$((_tasks % SLURM_NNODES))
    _count=$((_tasks / SLURM_NNODES * $1 + ($1 < _count ? $1 : _count)))
}

_restarts=${SLURM_RESTART_COUNT:-0}
[ $_restarts != 0 ] || unset SLURM_RESTART_COUNT

_pod=$JOB_COMPLETION_INDEX _node=$JOB_COMPLETION_INDEX
export SLURM_JOB_ID=$_id
if [ -n "$_array" ]; then
    # As in Slurm, the last task has the ID of the array.
    SLURM_JOB_ID=$((_id + (_pod + 1) % SLURM_ARRAY_TASK_COUNT))
    _index=$_pod _id=$((_id + _pod)) _node=0
    # Each range is FIRST:STEP:COUNT.
    for _range in $_array; do
        [ $_index -ge ${_range##*:} ] || break
        _index=$((_index - ${_range##*:}))
    done
    _range=${_range%:*}
    export SLURM_ARRAY_TASK_ID=$((${_range%:*} + ${_range#*:} * _index))
fi

# The pod has a domain if the job has several nodes.
_domain=
while read -r _address _name _aliases; do
    case $_name in "$ORLOP_JOB-$_node".*) _domain=.${_name#*.} ;; esac
done </etc/hosts

# Short names then resolve too, even if the cluster's domain is not the default.
[ -z "$_domain" ] || grep -qwF "${_domain#.}" /etc/resolv.conf ||
    export LOCALDOMAIN="${_domain#.} $(sed -n 's/^search //p' /etc/resolv.conf)"

_hosts= _index=0
while [ $_index -lt $SLURM_NNODES ]; do
    _hosts=${_hosts:+$_hosts,}$ORLOP_JOB-$((_pod - _node + _index))$_domain _index=$((_index + 1))
done

tasks_before $_node
export SLURM_JOBID=$SLURM_JOB_ID SLURM_JOB_USER="${USER:-$(id -u)}" SLURM_SUBMIT_DIR="${SLURM_SUBMIT_DIR:-$PWD}"
export SLURM_JOB_NODELIST=$_hosts SLURM_NODELIST=$_hosts SLURM_NODEID=$_node SLURM_PROCID=$_count SLURM_LOCALID=0
export SLURMD_NODENAME=$ORLOP_JOB-$_pod SLURM_JOB_UID="$(id -u)" SLURM_JOB_GID="$(id -g)" SLURM_GTIDS=$_count
export SLURM_TOPOLOGY_ADDR=$SLURMD_NODENAME SLURM_TOPOLOGY_ADDR_PATTERN=node SLURM_NODE_ALIASES='(null)'

# A container has only its own GPUs, numbered from 0, unless its device plugin has listed them.
if [ -n "$SLURM_GPUS_ON_NODE" ]; then
    export SLURM_JOB_GPUS=$(seq -s, 0 $((SLURM_GPUS_ON_NODE - 1)))
    case $CUDA_VISIBLE_DEVICES in all | *[!A-Za-z0-9,/-]*) CUDA_VISIBLE_DEVICES= ;; esac
    [ $(echo "$CUDA_VISIBLE_DEVICES" | tr , ' ' | wc -w) = $SLURM_GPUS_ON_NODE ] || CUDA_VISIBLE_DEVICES=$SLURM_JOB_GPUS
    export CUDA_VISIBLE_DEVICES
fi

if [ -n "$ORLOP_LAUNCH" ]; then
    export MASTER_ADDR=${_hosts%%,*} PET_MASTER_ADDR=${_hosts%%,*} NODE_RANK=$_node PET_NODE_RANK=$_node
else
    # Libraries choose another way to find their ranks if they see these.
    unset JOB_COMPLETION_INDEX $(list_variables KUBERNETES_)
fi

export TMPDIR="${TMPDIR:-/tmp}"
umask $_umask
cd "$_directory" || fail "cannot enter $_directory on $ORLOP_NODE_NAME; check --chdir"
unset OLDPWD
