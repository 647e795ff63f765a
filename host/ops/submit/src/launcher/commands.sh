# Provides Slurm's commands, and `module`.

# Prints the numbers of the job's CPUs, if the node has confined it to them.
list_cpus() {
    set --
    for _range in $(sed -n 's/^Cpus_allowed_list://p' /proc/self/status | tr , ' '); do
        set -- "$@" $(seq ${_range%-*} ${_range#*-})
    done
    [ $# != $SLURM_CPUS_ON_NODE ] || echo "$*" | tr ' ' ,
}

# provide_commands SETTINGS NAME...
provide_commands() {
    # An interactive job runs the launcher for each session.
    if mkdir /orlop/run/bin /orlop/run/slots /orlop/run/roles 2>/dev/null; then
        echo 0 >/orlop/run/steps
        printf '   %s\n' "WorkDir=$PWD" ${_out:+"StdErr=${_err:-$_out}" StdIn=/dev/null "StdOut=$_out"} >/orlop/run/paths
        echo "$1 _job_start=$(date +%s) _job_nodes=$SLURM_NNODES _job_hosts=$_hosts _job_tasks=$_tasks" \
            "_job_cpus=$SLURM_CPUS_ON_NODE _job_cpu_list=$(list_cpus) _job_node=$_node" \
            "_job_id=$SLURM_JOB_ID _job_array=$SLURM_ARRAY_JOB_ID _job_task=$SLURM_ARRAY_TASK_ID" \
            "_job_gpus=${SLURM_GPUS_ON_NODE:-0} _job_devices=${SLURM_GPUS_ON_NODE:+$CUDA_VISIBLE_DEVICES}" >/orlop/run/job
        (unset CUDA_VISIBLE_DEVICES PWD $(list_variables SLURM); export -p) >/orlop/run/pod-environment
    fi
    shift

    for _name; do ln -sf /orlop/job/commands /orlop/run/bin/$_name; done
    PATH=/orlop/run/bin:$PATH
}

# Environment Modules and Lmod define `module` as a function.
_modules=
for _file in /usr/share/[mM]odules/init/bash /etc/profile.d/lmod.sh /etc/profile.d/modules.sh; do
    [ ! -r $_file ] || BASH_ENV=${BASH_ENV:-$_file} _modules=1
done
export ORLOP_BASH_ENV="$BASH_ENV" BASH_ENV=/orlop/job/bashrc
