# Provides Slurm's commands, and `module`.

# provide_commands COPIES NAME...
provide_commands() {
    mkdir /orlop/run/bin /orlop/run/slots
    echo 0 >/orlop/run/steps
    echo "_job_copies=$1 _job_nodes=$SLURM_NNODES _job_hosts=$_hosts" \
        "_job_cpus=$SLURM_CPUS_ON_NODE _job_cpus_per_task=$SLURM_CPUS_PER_TASK _job_gpus=${SLURM_GPUS_ON_NODE:-0}" \
        >/orlop/run/job
    shift

    for _name; do ln -s /orlop/job/commands /orlop/run/bin/$_name; done
    PATH=/orlop/run/bin:$PATH
}

# Environment Modules and Lmod define `module` as a function, which takes precedence over the command.
for _file in /usr/share/[mM]odules/init/bash /etc/profile.d/lmod.sh /etc/profile.d/modules.sh; do
    [ ! -r $_file ] || BASH_ENV=${BASH_ENV:-$_file}
done
export ORLOP_BASH_ENV="$BASH_ENV" BASH_ENV=/orlop/job/bashrc
