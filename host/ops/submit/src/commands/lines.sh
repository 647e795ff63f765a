# Passes on the output of a step's tasks in whole lines, so that their writes do not split each other's lines.

# With BusyBox, only the shell can copy single lines. It drops NUL bytes, so it is used only for labels.
has_line_buffering() {
    stdbuf -oL sed -u '' </dev/null 2>/dev/null
}

# copy_lines PIPE LABEL: removes the pipe after its last line.
copy_lines() {
    trap '' TERM
    if has_line_buffering; then
        LC_ALL=C stdbuf -oL sed "s/^/$2/"
    else
        while IFS= read -r _line; do printf '%s\n' "$2$_line"; done
        printf %s "${_line:+$2$_line}"
    fi <$1
    rm $1
}

# buffer_lines NAME [LABEL]: sends this process's output through the pipes NAME.out and NAME.err.
buffer_lines() {
    mkfifo $1.out $1.err || exit
    copy_lines $1.out "$2" &
    copy_lines $1.err "$2" >&2 &
    exec >$1.out 2>$1.err
}

# await_lines NAME: a process that a task has left running can keep a pipe open, so this waits for at most 5 s.
await_lines() {
    _ticks=0
    for _pipe in $1.*; do
        while [ -e $_pipe ] && [ $((_ticks += 1)) -le 100 ]; do sleep 0.05; done
    done
}
