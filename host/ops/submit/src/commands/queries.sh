# scontrol and squeue. They answer only about this job, in Slurm's formats.

is_own_job() {
    [ "$1" = "$_job_id" ] || [ "$1" = "${_job_array}_$_job_task" ]
}

# Sets _used, _left and _limit in seconds, and _end. The last three are empty without a time limit.
read_times() {
    _now=$(date +%s) _limit=$_job_limit _left=
    _used=$((_now - _job_start))
    read -r _end </orlop/time/end
    [ -n "$_end$_limit" ] || return 0

    : "${_end:=$((_job_start + _limit))}"
    _left=$((_end > _now ? _end - _now : 0))
    # The limit was extended.
    [ $((_end - _job_start)) -le $((_limit + 5)) ] || _limit=$(((_end - _job_start + 59) / 60 * 60))
}

# duration SECONDS [padded]
duration() {
    [ -n "$1" ] || { echo UNLIMITED; return; }
    _clock=$(printf %02d:%02d:%02d $(($1 / 3600 % 24)) $(($1 / 60 % 60)) $(($1 % 60)))
    [ $1 -lt 86400 ] || { echo $(($1 / 86400))-$_clock; return; }
    [ -n "$2" ] || { _clock=${_clock#00:}; _clock=${_clock#0}; }
    echo $_clock
}

# timestamp SECONDS DEFAULT
timestamp() {
    case $SLURM_TIME_FORMAT in *%*) _style=$SLURM_TIME_FORMAT ;; *) _style=%Y-%m-%dT%H:%M:%S ;; esac
    if [ -n "$1" ]; then date -d @$1 "+$_style"; else echo $2; fi
}

# The job numbers its CPUs and GPUs from 0 on each node.
show_details() {
    _cpus=0-$((_job_cpus - 1)) _gpus=0-$((_job_gpus - 1)) _gres=gpu:${_job_gpu_type:+$_job_gpu_type:}$_job_gpus
    _gres="$_gres(IDX:${_gpus%-0})"
    [ $_job_gpus != 0 ] || _gres=
    echo "     Nodes=$_job_hosts CPU_IDs=${_cpus%-0} Mem=${SLURM_MEM_PER_NODE:-0} GRES=$_gres"
}

show_job() {
    read_times
    _task=${_job_task:+"ArrayJobId=$_job_array ArrayTaskId=$_job_task "}
    printf '%s\n' "JobId=$_job_id ${_task}JobName=$SLURM_JOB_NAME"
    printf '   %s\n' "UserId=$SLURM_JOB_USER($(id -u)) GroupId=$(id -gn 2>/dev/null)($(id -g))" "JobState=RUNNING Reason=None" \
        "Requeue=${_job_may_requeue:-0} Restarts=${SLURM_RESTART_COUNT:-0} BatchFlag=$((1 - ${_job_is_shell:-0})) ExitCode=0:0" \
        "RunTime=$(duration $_used padded) TimeLimit=$(duration "$_limit" padded) TimeMin=N/A" \
        "StartTime=$(timestamp $_job_start) EndTime=$(timestamp "$_end" Unknown) Deadline=N/A" \
        "Partition=$SLURM_JOB_PARTITION" "NodeList=$_job_hosts" "BatchHost=${_job_hosts%%[.,]*}"
    [ -z "$_has_details" ] || show_details
    cat /orlop/job/description /orlop/run/paths
    echo
}

scontrol() {
    _words= _is_one_line= _has_details=
    for _value; do
        case $_value in
            -d | -dd | --details) _has_details=1 ;;
            -o | --oneliner) _is_one_line=1 ;;
            *) _words=${_words:+$_words }$_value ;;
        esac
    done

    case $_words in
        *\[*) ;;
        'requeue '*) if is_own_job "${_words##*[ =]}" && [ $# = 2 ]; then requeue; return; fi ;;
        'show hostname' | 'show hostnames' | 'show hostname '* | 'show hostnames '*)
            echo "${3:-$SLURM_JOB_NODELIST}" | tr , '\n' | sed 's/\.orlop-jobs\..*//'
            return
            ;;
        'show job' | 'show job'[\ =]* | 'show jobid'[\ =]*)
            if [ "$_words" = 'show job' ] || is_own_job "${_words##*[ =]}"; then
                if [ -n "$_is_one_line" ]; then show_job | tr -s '\n ' ' '; echo; else show_job; fi
                return
            fi
            ;;
    esac

    _advice='it has only `show job` and `requeue` for $SLURM_JOB_ID, and `show hostnames $SLURM_JOB_NODELIST`'
    case $_words in
        'show '* | ping | version | -V | --version | 'listpids'* | 'pidinfo '*) unanswered "scontrol $_words" "$_advice" ;;
        *) unsupported "scontrol $_words" "$_advice" ;;
    esac
}

refuse_query() {
    unanswered 'this form of squeue' 'it needs `-j $SLURM_JOB_ID`, and -o with %L, %l, %e, %S, %M, %i, %j or %T'
}

# add_column FIELD [.]WIDTH SUFFIX
add_column() {
    case $1 in
        L | timeleft) _title=TIME_LEFT _value=$(duration "$_left") ;;
        l | timelimit) _title=TIME_LIMIT _value=$(duration "$_limit") ;;
        M | timeused) _title=TIME _value=$(duration $_used) ;;
        e | endtime) _title=END_TIME _value=$(timestamp "$_end" NONE) ;;
        S | starttime) _title=START_TIME _value=$(timestamp $_job_start) ;;
        i) _title=JOBID _value=${_job_array:-$_job_id}${_job_task:+_$_job_task} ;;
        jobid) _title=JOBID _value=$_job_id ;;
        j | name) _title=NAME _value=$SLURM_JOB_NAME ;;
        T | state) _title=STATE _value=RUNNING ;;
        *) refuse_query ;;
    esac
    case ${2#.} in *[!0-9]*) refuse_query ;; esac
    case $2 in '' | . | 0 | .0) _style=%s ;; .*) _style=%${2#.}$2s ;; *) _style=%-$2.$2s ;; esac

    _header=$_header$(printf $_style "$_title")$3 _row=$_row$(printf $_style "$_value")$3
}

squeue() {
    _job= _short= _long= _has_header=1
    while [ $# -gt 0 ]; do
        _option=$1 _value=$2
        shift
        case $_option in
            -h | --noheader) _has_header=; continue ;;
            --me) continue ;;
            -h?*) _has_header=; set -- "-${_option#-h}" "$@"; continue ;;
            --*=*) _value=${_option#*=} _option=${_option%%=*} ;;
            -[!-]?*) _value=${_option#??}; _option=${_option%"$_value"} ;;
            *) [ $# = 0 ] || shift ;;
        esac
        case $_option in
            -j | --job | --jobs) _job=$_value ;;
            -o | --format) _short=$_value ;;
            -O | --Format) _long=$_value ;;
            *) refuse_query ;;
        esac
    done
    is_own_job "$_job" && [ -n "$_short$_long" ] || refuse_query

    read_times
    _header=${_short%%\%*} _row=${_short%%\%*}
    _rest=${_short#"$_row"}
    while [ -n "$_rest" ]; do
        _rest=${_rest#%}
        _field=${_rest%%\%*} _width=${_rest%%[!.0-9]*}
        _rest=${_rest#"$_field"} _field=${_field#"$_width"}
        add_column "${_field%"${_field#?}"}" "$_width" "${_field#?}"
    done
    for _field in $(echo "$_long" | tr A-Z, 'a-z '); do
        case $_field in *:*) add_column "${_field%%:*}" "${_field#*:}" ;; *) add_column "$_field" 20 ;; esac
    done

    printf '%s\n' ${_has_header:+"$_header"} "$_row"
}
