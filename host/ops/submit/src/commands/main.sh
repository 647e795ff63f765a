# Chooses what to do by the name under which this file runs. The launcher has written the job's settings.

. /orlop/run/job

case ${0##*/} in
    srun) srun "$@" ;;
    *.running) run_tasks ;;
    commands) check_directory "$@" ;;
    scontrol)
        case "$# $1 $2 $3" in
            *\[*) abort 'scontrol show hostnames does not expand ranges; pass $SLURM_JOB_NODELIST' ;;
            [23]' show hostname '* | [23]' show hostnames '*) echo "${3:-$SLURM_JOB_NODELIST}" | tr , '\n' | cut -d. -f1 ;;
            *) abort "scontrol $1 $2 is not available; a job has only \`scontrol show hostnames\`" ;;
        esac
        ;;
    module | ml)
        abort "the image has no \`module\` command; remove that line and choose an --image, or ask an administrator"
        ;;
    *) abort "${0##*/} is not available in a job; remove it. Instead of sbatch, submit jobs beforehand with --dependency" ;;
esac
