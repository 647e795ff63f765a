# Sends a signal to the same processes as Slurm: the steps' tasks with their descendants, the script, or both.

# read_process PID: sets _parent, and _process to a name that a later process with the same ID does not have.
read_process() {
    read -r _stat 2>/dev/null </proc/$1/stat || return
    set -- ${_stat%% *} ${_stat##*) }
    _parent=$3 _process=$1.${21}
}

# mark ROLE: records that this process is a `task`, a `step` that only starts tasks, or a `forwarder` such as mpirun.
mark() {
    read_process self && true >/orlop/run/roles/$_process.$1
}

# find_role PID: sets _role to `task`, to `script`, or to nothing for a process of Orlop's own.
find_role() {
    _role= _parent=$1
    while [ $_parent -gt 1 ] && read_process $_parent; do
        _marker=/orlop/run/roles/$_process
        if [ -e $_marker.forwarder ]; then
            [ ${_process%.*} != $1 ] || _role=task
            return
        fi
        [ ! -e $_marker.task ] || { _role=task; return; }
        [ ! -e $_marker.step ] || return
        case " $_scripts " in *" ${_process%.*} "*) _role=script; return ;; esac
    done
}

# signal_node steps|batch|full SIGNAL
signal_node() {
    _scripts=
    read -r _scripts 2>/dev/null </orlop/run/scripts
    _targets=$_scripts

    if [ $1 != batch ]; then
        _targets=
        for _candidate in /proc/[0-9]*; do
            _candidate=${_candidate#/proc/}
            find_role $_candidate
            case $1:$_role in *:task | full:script) [ $_candidate = $$ ] || _targets="$_targets $_candidate" ;; esac
        done
    fi

    # A process may have ended meanwhile.
    [ -z "$_targets" ] || kill -$2 $_targets 2>/dev/null
    return 0
}
