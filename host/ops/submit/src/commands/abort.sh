# abort MESSAGE: fails the job. It does not return, so that the script cannot continue.
abort() {
    # The user of an interactive job reads the message, and keeps the job.
    [ -z "$_job_is_shell" ] || { echo "orlop: $*" >&2; exit 1; }

    trap '' TERM
    printf '%s\n' "$*" >/orlop/run/error
    kill -USR2 1
    PATH=$PATH:/usr/bin:/bin exec sleep 3600
}

# missing CODE COMMAND ADVICE: fails only this command. The script may hide the message, so the launcher repeats it.
missing() {
    echo "orlop: $2 is not available in this job; $3" >&2
    echo "$2" >>/orlop/run/missing
    exit $1
}
