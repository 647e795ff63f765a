# The script runs on the first node. The others run the commands that srun and agent.sh write to the shared home.

export ORLOP_MAILBOX="$HOME/.orlop-$ORLOP_JOB-$_restarts"

serve_requests() {
    while :; do
        # A change of the directory invalidates NFS's cache of it.
        mkdir "$ORLOP_MAILBOX/$_node" 2>/dev/null && rmdir "$ORLOP_MAILBOX/$_node" 2>/dev/null

        for _request in "$ORLOP_MAILBOX/$_node".*.request; do
            _request=${_request%.request}
            [ -O "$_request.request" ] && mv "$_request.request" "$_request.running" || continue
            {
                trap : TERM
                /bin/sh "$_request.running"
                _code=$?
                # Without a code, the script does not continue while the job is failing or being requeued.
                check_memory && [ ! -s /orlop/run/error ] && [ ! -s /orlop/run/requeue ] || exit
                echo $_code 2>/dev/null >"$_request.code" || [ ! -d "$ORLOP_MAILBOX" ] || abort "cannot write to $HOME"
            } &
        done
        sleep 1
    done
}

if [ $_node = 0 ]; then
    _mailbox=$ORLOP_MAILBOX
    rm -rf "$HOME/.orlop-$ORLOP_JOB"-*
    mkdir -m 700 "$_mailbox" || fail 'a job with several nodes needs a writable home directory'
else
    # The Job stops this pod when the script has ended.
    trap '_stopping=1; exit 0' TERM
fi
