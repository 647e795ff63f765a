# Gives a program the submitter's variables, in the format of inheritance.rs. The launcher itself never has them.

# Sets _kind, _name and _value from the next _line.
read_variable() {
    IFS= read -r _line || return
    _kind=${_line%% *} _value=${_line#* }
    case $_value in *\\*) _value=$(printf %b. "$_value") && _value=${_value%.} ;; esac
    _name=${_value%%=*} _value=${_value#*=}
}

# read_environment FILE: copies the variables that can work in this pod, and sets _path to the job's PATH.
read_environment() {
    # Opening the directory invalidates NFS's cache of it.
    true 2>/dev/null <"${1%/*}"
    [ "$(sed -n '1p;$p' "$1" 2>/dev/null | tr '\n' ' ')" = 'version 1 end ' ] ||
        fail "its environment is missing or damaged; submit from a host with your home, or with --export=NONE: $1"

    _is_usable=1 _unusable= _path=
    (umask 077 && true >/orlop/run/environment)
    while read_variable; do
        case $_kind$_is_usable in
            if-file1) [ -e "$_value" ] || _is_usable= ;;
            if-writable1) [ -d "$_value" ] && [ -w "$_value" ] || _is_usable= ;;
            if-locale1) [ -z "$(env "LC_ALL=$_value" locale 2>&1 >/dev/null | grep LC_ALL)" ] || _is_usable= ;;
            version1 | end1) ;;
            *1) printf '%s\n' "$_line" || fail "cannot copy $1"; [ "$_name" != PATH ] || _path=$_value ;;
            *) _is_usable=1 _unusable="$_unusable $_name" ;;
        esac
    done <"$1" >/orlop/run/environment
    [ -z "$_unusable" ] || log "not inherited, because the job lacks their paths or locales:$_unusable"

    _value=$_path
    append_directories "$PATH"
    _path=$_value
}

# append_directories LIST: extends _value. If both have /usr/bin, LIST's /opt/conda/bin stays before it.
append_directories() {
    _rest=${_value:+$_value:} _list=:${1:+$1:} _value=
    while [ -n "$_rest" ]; do
        _entry=${_rest%%:*} _rest=${_rest#*:}
        case $_list in *:"$_entry":*) _value=$_value${_list%%:"$_entry":*} _list=:${_list#*:"$_entry":} ;; esac
        _value=$_value:$_entry
    done
    _value=$_value${_list%:} && _value=${_value#:}
}

# exec_inheriting KIND PREFIX PROGRAM...: KIND is a pattern. The words of PREFIX are programs of the image.
exec_inheriting() {
    _kinds=$1 _prefix="$2 $(PATH=/usr/bin:/bin:$PATH; command -v env)"
    shift 2
    [ ! -e /orlop/run/environment ] || while read_variable; do
        case $_kind in $_kinds) ;; *) continue ;; esac
        if [ $_kind = list ]; then
            [ $_name != PATH ] || _value=/orlop/run/bin${_value:+:$_value}
            eval "append_directories \"\${$_name}\""
        fi
        # Other users of the node can read arguments, so only what could affect this shell becomes one.
        if [ $_kind = export ]; then export "$_name=$_value"; else set -- "$_name=$_value" "$@"; fi
    done </orlop/run/environment
    exec $_prefix -- "$@"
}
