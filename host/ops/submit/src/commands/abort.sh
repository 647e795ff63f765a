# How a command fails. A job must not succeed without something that it would have done under Slurm.

# abort MESSAGE: fails the job. It does not return, so that the script cannot continue.
abort() {
    # The user of an interactive job reads the message, and keeps the job.
    [ -z "$_job_is_shell" ] || { echo "orlop: $*" >&2; exit 1; }

    trap '' TERM
    printf '%s\n' "$*" >/orlop/run/error
    # A job that is already stopping ignores the signal, and the script may still have a checkpoint to save.
    [ ! -e /orlop/run/stopping ] || { echo "orlop: $*" >&2; exit 1; }
    kill -USR2 1
    PATH=$PATH:/usr/bin:/bin exec sleep 3600
}

# fail_later MESSAGE: fails this command, and the job once the script has finished its work.
fail_later() {
    # The job ends with its first node, which would not learn of the failure.
    [ $_job_node = 0 ] || [ $_job_copies != 1 ] || abort "$@"
    [ -n "$_job_is_shell" ] || printf '%s\n' "$*" >/orlop/run/error
    exit 1
}

# unsupported COMMAND ADVICE: for a command that would have changed something.
unsupported() {
    abort "$1 is not available in a job; $2"
}

# unanswered COMMAND ADVICE: for a query. It fails the job if the script would go on with an empty answer.
unanswered() {
    for _sink in /proc/1/fd/1 /proc/1/fd/2 /dev/null; do
        [ ! /proc/$$/fd/1 -ef $_sink ] || missing 1 "$@"
    done
    abort "$1 is not available in a job, and the script uses its output; $2"
}

# missing CODE COMMAND ADVICE: fails only this command. The script may hide the message, so the launcher repeats it.
missing() {
    echo "orlop: $2 is not available in this job; $3" >&2
    echo "$2" >>/orlop/run/missing
    exit $1
}
