# Chooses what to do by the name under which this file runs. The launcher has written the job's settings.
# They identify the job, because the script can have inherited the variables of the job that submitted it.

# A signal can come from another pod before that.
[ ! -e /orlop/run/job ] || . /orlop/run/job

case ${0##*/} in
    srun | sbatch | scancel | scontrol | squeue) ${0##*/} "$@" ;;
    *.running) run_tasks ;;
    commands) "$@" ;;
    # These fail on a Slurm without accounting too.
    sacct | sreport | sshare | sstat) missing 1 ${0##*/} 'use `orlop queue` outside the job' ;;
    sdiag | sinfo | sprio) unanswered ${0##*/} 'use `orlop queue` outside the job' ;;
    salloc) unsupported salloc 'use sbatch' ;;
    sbcast | sgather) unsupported ${0##*/} 'copy the file with srun' ;;
    *) unsupported ${0##*/} 'remove it' ;;
esac
