# send_warning NAME NUMBER SECONDS batch|steps|handlers: sends a signal before the time limit, and again if that is
# extended.
send_warning() {
    if [ $1 = INT ] && ! env --default-signal=INT true 2>/dev/null; then
        log 'the script ignores SIGINT, because the image has no GNU env; use another --signal'
    fi

    _warned=
    while sleep 1; do
        read -r _end </orlop/time/end
        [ -n "$_end" ] && [ "$_end" != "$_warned" ] && [ $(($(date +%s) + $3)) -ge "$_end" ] || continue

        if [ $4 = handlers ]; then
            _targets=$(handlers $1 $2 2>/dev/null)
            [ -n "$_targets" ] || continue
            log "sending SIG$1 before the time limit"
            kill -$2 $_targets 2>/dev/null
        else
            case $_node:$4 in
                0:batch) log "sending SIG$1 to the script before the time limit" ;;
                0:steps) log "sending SIG$1 to the tasks of srun before the time limit; the script gets it only with B:" ;;
            esac
            /orlop/job/commands signal_node $4 $2
        fi
        _warned=$_end
    done
}

# handlers NAME NUMBER: prints the processes that handle a signal, for copies of a script. It would kill the others.
handlers() {
    for _process in /proc/[0-9]*; do
        [ $_process != /proc/1 ] || continue
        catches $_process $2 || continue

        # Shells catch SIGINT without a trap. With a trap for EXIT, bash catches all fatal signals, even SIGVTALRM (26),
        # only to clean up and exit. The script then shows whether it has a handler; bash keeps it open as 255.
        case $(readlink $_process/exe) in
            */bash | */dash | */sh)
                if [ $1 = INT ] || catches $_process 26; then
                    _source=$_process/fd/255
                    [ -f $_source ] || _source=/orlop/job/slurm_script
                    grep -Eqi "trap.*($1| $2)" $_source || continue
                fi
                ;;
        esac
        echo ${_process#/proc/}
    done
}

# catches PROCESS NUMBER
catches() {
    while read -r _field _mask; do
        [ "$_field" = SigCgt: ] && [ $((0x${_mask#????????} >> ($2 - 1) & 1)) = 1 ] && return
    done <$1/status
    return 1
}
