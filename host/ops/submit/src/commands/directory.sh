# check_directory PATH [SCRIPT LINE]: fails the job at a `cd` whose failure the script ignores, or that has no path.
check_directory() {
    _script=${2:-/orlop/job/slurm_script} _line=${2:+$3}

    # The scripts of the image were written for what the job sees.
    if [ "$_script" != /orlop/job/slurm_script ] && [ -f "$_script" ] && [ ! -O "$_script" ]; then
        [ "$(stat -Lc %d -- "$(dirname -- "$_script")")" != "$(stat -c %d /)" ] || exit 0
    fi

    _reason="cannot enter $1, and would continue in $PWD; ask an administrator to share it, or write \`cd DIR || …\`"
    if [ -z "$1" ]; then
        # After `W=$(mktemp -d -p /scratch)` has failed, `cd $W` enters the home. Only its line tells it from `cd`.
        sed -n "${_line}p" "$_script" | sed -E 's/(^|[[:space:]])#.*//' |
            grep -Eq '(^|[[:space:];({])(cd|pushd)[[:space:]]*($|[;&|)>]|2>)' && exit 0
        _reason='calls cd with an empty path; check the variable or command that provides it'
    fi

    # The shell would otherwise run its traps, in the wrong directory.
    if [ -n "$_job_is_shell" ]; then trap 'kill -KILL $PPID' EXIT; else kill -STOP $PPID; fi
    abort "the script $_reason"
}
