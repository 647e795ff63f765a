# A researcher's scripts and shell on one node. The acceptance part `research` has several nodes.

daemon 'orlop server'
ready m1
orlop image import busybox.tar
kubectl patch node m1 --subresource=status --type=merge \
    -p '{"status": {"capacity": {"nvidia.com/gpu": "2"}, "allocatable": {"nvidia.com/gpu": "2"}}}'
kubectl label node m1 gpu=a100
kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {defaultImage: busybox, defaultTimeLimit: 1h, homes: {path: /srv/home}, gpuTypes: {a100: {nodeSelector: {gpu: a100}}}}
END
install -d -o 2001 -g 2001 /srv/home/ann /srv/home/ann/project
orlop queue add-user ann --uid 2001 --gid 2001

chmod 755 /srv
install -o 2001 ann.kubeconfig /srv/home/ann/kubeconfig
KUBECONFIG=/srv/home/ann/kubeconfig

# From here on, `orlop queue` runs as the user, unless it adds one.
mkdir -m 755 /srv/user-bin
cat >/srv/user-bin/orlop <<'END'
#!/bin/sh
[ "$1" = queue ] && [ "$2" != add-user ] || exec /srv/bin/orlop "$@"
exec setpriv --reuid 2001 --regid 2001 --clear-groups \
    env -i HOME=/srv/home/ann PATH=/usr/bin:/bin KUBECONFIG="$KUBECONFIG" /srv/bin/orlop "$@"
END
chmod 755 /srv/user-bin/orlop
PATH=/srv/user-bin:$PATH
cd /srv/home/ann/project

block slurm#coming-from-slurm | sed 's/$/\r/' >train.sh
prints 'shell in /.*/project' run slurm#coming-from-slurm.2 <<<'echo "shell in $PWD"'
for task in 1 3 5; do prints "ann runs task $task in $PWD" cat summary; done
eventually prints 'with: --epochs 10' grep -r epochs logs

# Arguments, the warning signal, the exit code and both copies of the output
code=0
job=$(timeout 300 orlop queue submit --wait --parsable --time 10 --signal B:USR1@600 -o %u.out - '$(HOME)' '$$' <<'END'
trap 'echo "warned $(id -u) $*"; exit 7' USR1
sleep 600 & wait
END
) || code=$?
test $code = 7
grep -xF 'warned 2001 $(HOME) $$' ann.out
prints 'warned 2001' kubectl logs "job/$job"

# A job can be named at once, and by its ID
job=$(orlop queue submit --parsable --gpus 3 --wrap true)
orlop queue hold "$job"
orlop queue cancel "${job##*-}"

# --wait reports a job that cannot start
orlop queue submit --wait --parsable --gpus 3 --wrap true >blocked.name 2>blocked.log &
eventually prints 'cannot start' cat blocked.log
orlop queue cancel "$(cat blocked.name)"
wait $! || test $? = 1

# A shell at its time limit
orlop queue shell --job-name brief --time 10s sleep 600 </dev/null || true
eventually prints 'job-brief-.*TimedOut' orlop queue list

# A shell whose terminal is closed while it waits
orlop queue shell --gpus 3 2>shell.log &
eventually prints 'in the queue lab' cat shell.log
kill -HUP $!
wait $! || test $? = 129
jobs=$(kubectl get jobs -o name)
test "${jobs/shell-/}" = "$jobs"

# srun, and the commands that a job does not have
orlop queue submit --wait --ntasks 2 -o tasks.out --wrap 'srun -l sh -c "echo \$SLURM_PROCID" | sort; srun -n1 echo done'
prints '^0: 0.1: 1.done.$' cat tasks.out
orlop queue submit --wait --ntasks 2 -o lines.out <<'END'
srun -l sh -c 'sleep 600 & printf last' | sort
srun -n1 -o both -e both sh -c 'echo output; echo error >&2'
cat both
END
prints '^0: last.1: last.output.error.$' cat lines.out
orlop queue submit --wait --array 1 --time 10 -o own.out <<'END'
alias work='cd /srv/work'
cd /srv/work 2>/dev/null || echo handled
sinfo 2>/dev/null; echo "sinfo $?"
module load gcc; echo "module $?"
srun -n9 true; echo "srun $?"
scontrol show job $SLURM_JOB_ID
echo "left $(squeue -h -j $SLURM_JOB_ID -o '%L of %l')"
[ $SLURMD_NODENAME = $(scontrol show hostnames) ] && grep -qw $SLURMD_NODENAME /etc/hosts && srun echo "on $ORLOP_NODE_NAME"
END
prints 'handled.sinfo 1.*module 127.*srun 1.JobId=.*TimeLimit=00:10:00.*StdOut=/srv/home/ann/project/own.out.*left [0-9:]+ of 10:00.on m1.*lacks: sinfo' cat own.out
prints 'TimeLimit=01:00:00' orlop queue shell srun scontrol show job </dev/null

# A job has Slurm's variables for its GPUs, sees only its CPUs, and gets the options after its script.
echo 'echo "$* $(nproc) $CUDA_VISIBLE_DEVICES $SLURM_JOB_GPUS"; srun env | sed -n s/^CUDA_VISIBLE_DEVICES=//p; env | grep -E "^(WORLD_SIZE|RANK|OMP|KUBE)"; true' >count.sh
orlop queue submit --wait --gres gpu:a100:2 --nodelist m1 -o count.out count.sh -e 10 -t 4
prints '^-e 10 -t 4 1 0,1 0,1.0,1.$' cat count.out
orlop queue submit --wait --exclusive -o count.out count.sh
prints "^ $(nproc) 0,1 0,1.$" cat count.out
for option in --gres=gpu:t4:1 --constraint=t4 --exclude=missing; do orlop queue submit $option count.sh && exit 1; done

# Training for longer than the time limit. A dependent job sees the last checkpoint.
block slurm#run-for-longer-than-the-time-limit >long.sh
cat >train <<'END'
#!/bin/sh
echo epoch >>epochs
[ $(wc -l <epochs) = 3 ] || { scancel --batch --signal=USR1 $SLURM_JOB_ID; exec sleep 600; }
END
chmod +x train
job=$(orlop queue submit --parsable long.sh)
orlop queue submit --wait --dependency "afterok:$job" -o report.out --wrap 'wc -l <epochs'
prints '^3.$' cat report.out

# A job submits and cancels others as its user.
orlop queue submit --wait -o outer.out <<'END'
export SEED=7
id=$(sbatch --parsable --gpus 3 --wrap true) && scancel $((id)) && echo cancelled
sbatch --dependency=afterok:$SLURM_JOB_ID -Q -o inner.out --wrap 'echo "inner $SEED"'
END
prints '^cancelled.$' cat outer.out
eventually prints 'inner 7' cat inner.out
kubectl get queuedjobs -o jsonpath='{.items[*].status.user}' | tr ' ' '\n' | sort -u | wc -l | grep -x 1

# A job that lacks what a command would have done does not succeed.
for command in 'sbatch missing.sh' 'scontrol update JobId=1' 'PATH=/usr/bin:/bin sbcast a b' 'squeue --me | wc -l'; do
    orlop queue submit --wait --wrap "$command; true" 2>said && exit 1
    prints 'code 1 .*(not available|has not submitted)' cat said
done

# A script does not continue in the wrong directory
ln -s /srv/work link
for command in 'cd link/' 'cd $(mktemp -d -p link/)'; do
    orlop queue submit --wait --wrap "trap 'touch continued' EXIT; $command; touch continued" 2>said && exit 1
    prints 'code 1 .*(cannot enter|empty path)' cat said
done
test ! -e continued
orlop queue submit --wait --mem 32M --wrap 'tail /dev/zero; true' 2>said && exit 1
prints 'memory limit' cat said

# One task of an array
job=$(orlop queue submit --parsable --array 701-702 --wrap '[ $SLURM_ARRAY_TASK_ID = 701 ] && exit 3; sleep 600')
eventually prints '_701 +Failed +3 .*_702 +Running' orlop queue list "$job"
orlop queue cancel "${job##*-}_702"
eventually prints 'Finished.*Failed tasks: 701.Cancelled tasks: 702' orlop queue explain "$job"

# No file is lost to a misplaced option, another directory or a full disk
orlop queue submit train.sh --error tasks.out && exit 1
mkdir /mnt/project
mount -t tmpfs -o size=64k,uid=2001 project /mnt/project
cd /mnt/project
orlop queue submit --wrap true && exit 1
share() { KUBECONFIG=/var/lib/orlop/admin.kubeconfig env -C /srv/work orlop queue add-user ann --projects "$1"; }
share /mnt/project
orlop queue submit --wait --wrap true
share ''
share /mnt/project
orlop queue submit --wait --wrap 'seq 50000' 2>/srv/said && exit 1
prints 'cannot write all output' cat /srv/said

# A node without its agent still runs its jobs. They end before a requeued or a dependent job starts.
admin() { KUBECONFIG=/var/lib/orlop/admin.kubeconfig "$@"; }
share ''
cd /srv/work
host w1 192.0.2.21
on w1 orlop image import busybox.tar
on w1 daemon "orlop agent --server https://192.0.2.11:6443 --token $(admin orlop token create)"
admin ready w1
admin kubectl cordon m1

cd /srv/home/ann
echo 'while [ $ORLOP_NODE_NAME = w1 ]; do echo old >>$1; sleep 0.1; done; echo new >>$1; sleep 1' >tick.sh
requeued=$(orlop queue submit --parsable tick.sh requeued.log)
first=$(orlop queue submit --parsable --no-requeue tick.sh dependent.log)
dependent=$(orlop queue submit --parsable --dependency "afterany:$first" tick.sh dependent.log)
eventually test -s requeued.log -a -s dependent.log
eventually prints 'Running.*Running' kubectl get pods --field-selector spec.nodeName=w1

on w1 stop
admin kubectl cordon w1
admin kubectl uncordon m1
kubectl delete pods --field-selector spec.nodeName=w1 --grace-period=1 --wait=false
kubectl wait --for=condition=Complete --timeout=5m "job/$requeued" "job/$dependent"
for log in requeued.log dependent.log; do prints '^old.new.$' uniq $log; done
ls -A .local/state/orlop | (! grep -v "\.env$")
