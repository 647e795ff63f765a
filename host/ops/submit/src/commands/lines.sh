# Passes on the output of a step's tasks in whole lines, so that their writes do not split each other's lines.

# BusyBox has no program that writes single lines unchanged.
has_line_buffering() {
    stdbuf -oL sed -u '' </dev/null 2>/dev/null
}

# copy_lines PIPE LABEL: removes the pipe after its last line. Only the tasks react to signals.
copy_lines() {
    trap '' HUP INT QUIT TERM USR1 USR2 ALRM XCPU
    if [ -z "$2" ]; then
        LC_ALL=C stdbuf -oL sed ''
    else
        while IFS= read -r _line || [ -n "$_line" ]; do printf '%s\n' "$2$_line"; done
    fi <$1
    rm $1
}

# buffer_lines NAME [LABEL]: sends this process's output through the pipes NAME.out and NAME.err.
buffer_lines() {
    mkfifo $1.out $1.err || exit
    # As children of a task, these would get its signals, and keep it from waiting for all of its own children.
    (
        copy_lines $1.out "$2" &
        copy_lines $1.err "$2" >&2 &
    )
    exec >$1.out 2>$1.err
}

# await_lines NAME: fails if a pipe is still open after 3 s.
await_lines() {
    _ticks=0
    for _pipe in $1.*; do
        while [ -e $_pipe ]; do
            [ $((_ticks += 1)) -le 60 ] || return
            sleep 0.05
        done
    done
}
