# Chooses what to do by the name under which this file runs. The launcher has written the job's settings.

. /orlop/run/job

case ${0##*/} in
    srun | scontrol | squeue) ${0##*/} "$@" ;;
    *.running) run_tasks ;;
    commands) "$@" ;;
    sbatch | salloc) missing 127 ${0##*/} 'submit jobs beforehand with --dependency' ;;
    *) missing 127 ${0##*/} 'use `orlop queue` outside the job' ;;
esac
