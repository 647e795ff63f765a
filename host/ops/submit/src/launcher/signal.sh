# send_warning NAME NUMBER SECONDS SCRIPT_ONLY: sends a signal before the time limit, and again if that is extended.
send_warning() {
    if [ $1 = INT ] && ! env --default-signal=INT true 2>/dev/null; then
        log 'the script ignores SIGINT, because the image has no GNU env; use another --signal'
    fi

    _warned=
    while sleep 1; do
        read -r _end </orlop/time/end
        [ -n "$_end" ] && [ "$_end" != "$_warned" ] && [ $(($(date +%s) + $3)) -ge "$_end" ] || continue

        _targets=$_scripts
        $4 || _targets=$(handlers $1 $2 2>/dev/null)
        [ -n "$_targets" ] || continue

        log "sending SIG$1 before the time limit"
        kill -$2 $_targets 2>/dev/null
        _warned=$_end
    done
}

# handlers NAME NUMBER: prints the processes that handle a signal. It would kill the others.
handlers() {
    for _process in /proc/[0-9]*; do
        [ $_process != /proc/1 ] || continue
        # Shells also catch signals only to clean up and exit.
        case $(readlink $_process/exe) in
            */bash | */dash | */sh) grep -Eqi "trap.*($1| $2)" /orlop/job/script || continue ;;
        esac

        while read -r _field _mask; do
            [ "$_field" = SigCgt: ] && [ $((0x${_mask#????????} >> ($2 - 1) & 1)) = 1 ] && echo ${_process#/proc/}
        done <$_process/status
    done
}
