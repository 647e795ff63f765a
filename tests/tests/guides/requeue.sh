# Jobs across reboots of their node, which is also the master.

boot_master() {
    daemon 'orlop server'
    ready m1
}
submit() { orlop queue submit --kubeconfig /srv/work/ann.kubeconfig --parsable --export NONE --mem 32M "$@"; }
cancel() { orlop queue cancel --kubeconfig /srv/work/ann.kubeconfig "$@"; }
explains() { eventually prints "$1" orlop queue explain --kubeconfig /srv/work/ann.kubeconfig "$2"; }
ends() { kubectl wait -n ann --for="condition=$1" --timeout=5m "job/$2"; }

boot_master
orlop image import busybox.tar
kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {defaultImage: busybox, defaultTimeLimit: 1h, homes: {path: /srv/home}}
END
install -d -o 2001 -g 2001 /srv/home/ann
orlop queue add-user ann --uid 2001 --gid 2001
cd /srv/home/ann

# A later job can follow a cancelled one, and starts only after that has stopped.
cancelled=$(submit --wrap 'trap "until [ -e go ]; do sleep 0.1; done; touch saved; exit" TERM; touch began; sleep 600 & wait')
eventually test -e began
cancel "$cancelled"
next=$(submit --dependency "afterany:$cancelled" --wrap 'test -e saved')
explains 'waits for' "$next"
touch go
ends Complete "$next"

# This exit code is also that of a stopped script.
failed=$(submit --wrap 'echo ran >>failed; exit 143')
ends Failed "$failed"

shut_down() {
    kill -PWR "$(</run/daemon.pid)"
    eventually test ! -e "/proc/$(</run/daemon.pid)"
}
echo 'echo "${SLURM_RESTART_COUNT:-0}" >>$1$SLURM_ARRAY_TASK_ID; [ -n "$SLURM_RESTART_COUNT" ] || sleep 600' >count.sh

# reboot OPTION COMMAND...: after the command, a job with this option runs again, or fails if it forbids that.
reboot() {
    local job once
    rm -f runs* once
    job=$(submit "$1" count.sh runs)
    once=$(submit --no-requeue count.sh once)
    eventually prints 0 cat once
    eventually test -s runs -o -s runs1

    "${@:2}"
    boot_master
    ends Complete "$job"
    prints '^0.1.$' cat runs*
    ends Failed "$once"
    explains 'no further requeue' "$once"
    prints '^0.$' cat once
}
reboot --requeue shut_down
reboot --array=1 orlop stop
reboot --requeue orlop stop --kill
prints '^ran.$' cat failed

# The cancelled job is still known, also by its ID.
ends Complete "$(submit --dependency "afternotok:${cancelled##*-}" --wrap true)"
explains 'was cancelled' "$(submit --dependency "afterok:$cancelled" --wrap true)"
