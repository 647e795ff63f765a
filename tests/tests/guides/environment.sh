# The submitter's environment, from the writing of its file to its removal.

daemon 'orlop server'
ready m1
orlop image import busybox.tar
kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {defaultImage: busybox, defaultTimeLimit: 1h, homes: {path: /srv/home}}
END
home=/srv/home/ann state=/srv/home/ann/.local/state/orlop
chmod 755 /srv
install -d -o 2001 -g 2001 $home
orlop queue add-user ann --uid 2001 --gid 2001
install -o 2001 ann.kubeconfig $home/kubeconfig
KUBECONFIG=$home/kubeconfig
cd $home

# ann [NAME=VALUE...] COMMAND...
ann() {
    setpriv --reuid 2001 --regid 2001 --clear-groups \
        env -i HOME=$home PATH=/srv/bin:/usr/bin:/bin KUBECONFIG=$KUBECONFIG "$@"
}
submit=(/srv/bin/orlop queue submit --wait -o out)
is_clean() { ls -A $state | (! grep .); }

# Any value arrives exactly, also in a task of srun and in a shell.
hard=$'it\'s "a" \\n %s $(touch executed) `touch executed`\n\xff\x81\t\n\n'
variables=("HARD=$hard" "a.b-c=$hard" "-x=$hard" "BASH_FUNC_f%%=$hard" "_line=$hard" "IFS=$hard" OPTIND=x EMPTY=)
expected=$(printf '%s\0' "${variables[@]}" | sort -z | md5sum)
selected() { grep -zaE '^(HARD|a.b-c|-x|BASH_FUNC_f%%|_line|IFS|OPTIND|EMPTY)=' "$@" | sort -z | md5sum; }
ann "${variables[@]}" orlop queue shell cat /proc/self/environ </dev/null >environ
test "$(selected environ)" = "$expected"
ann "${variables[@]:0:4}" "${submit[@]}" --ntasks 2 --wrap 'srun -o task-%t cat /proc/self/environ'
test "$(selected task-1)" = "$(printf '%s\0' "${variables[@]:0:4}" | sort -z | md5sum)"
test ! -e executed
is_clean

# A virtual environment comes first, even for the script's interpreter, but not for the launcher.
mkdir -p venv/bin
for program in python3 setsid env tee; do printf '#!/bin/sh\necho "venv $CONDA_PREFIX $SEED"\n' >venv/bin/$program; done
chmod +x venv/bin/*
echo '#!/usr/bin/env python3' >train.py
ann PATH=$home/venv/bin:/missing CONDA_PREFIX=base SEED=7 "${submit[@]}" train.py
prints '^venv base 7.$' cat out

# What describes the login or the host does not arrive. As under Slurm, the options of an enclosing job do.
echo 'echo "$SEED/$OMP_NUM_THREADS/$TMPDIR/$DISPLAY/$SLURM_NTASKS/$JAVA_HOME/$LOADEDMODULES/$RANK"' >show.sh
login=(SEED=7 TMPDIR=/run/user/2001 DISPLAY=:0 JAVA_HOME=/missing LMOD_CMD=/missing LOADEDMODULES=gcc)
login+=(PATH=/missing SLURM_NTASKS=9 SLURM_CPUS_PER_TASK=4 OMP_NUM_THREADS=4 RANK=8)
ann "${login[@]}" "${submit[@]}" show.sh
prints '^orlop: not inherited.*JAVA_HOME.*TMPDIR.7/4//tmp//9///8.$' cat out
ann "${login[@]}" ORLOP_LAUNCH=per-node "${submit[@]}" --export ALL,SEED=8,DISPLAY show.sh
prints 'TMPDIR.8///tmp/:0/9///.$' cat out
ann "${login[@]}" "${submit[@]}" --export RANK,UNSET show.sh
prints '^///tmp/////8.$' cat out
ann "${login[@]}" "${submit[@]}" --export NONE show.sh
prints '^///tmp/////.$' cat out

# A submission that creates no Job leaves no file.
ann orlop queue submit --dry-run --wrap true >/dev/null
ann orlop queue submit --gpus 1 --gpu-resource 'not a name' --wrap true 2>said && exit 1
prints 'cannot create the Job' cat said
is_clean

# Only the user can read a token, until the job is cancelled.
job=$(umask 277; ann TOKEN=hidden NAMED=hidden orlop queue submit --parsable --export ALL,NAMED --gpus 1 --wrap true)
prints '^600 2001.$' stat -c '%a %u' $state/"$job"@*
kubectl get job "$job" -o yaml | (! grep hidden)
ann orlop queue cancel "$job"
is_clean

# The file outlasts a task and an attempt. A killed launcher's file goes with it.
echo 'echo $SEED >>seeds; [ $SLURM_ARRAY_TASK_ID = 1 ] || until [ -e go ]; do sleep 0.1; done' >array.sh
job=$(ann SEED=7 orlop queue submit --parsable --array 1-2%1 array.sh)
eventually prints '^7.7.$' cat seeds
ann orlop queue list
pod=$(kubectl get pods -l "job-name=$job,batch.kubernetes.io/job-completion-index=1" -o name)
eviction="{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"${pod#*/}\"}}"
kubectl create --raw "/api/v1/namespaces/ann/pods/${pod#*/}/eviction" -f - <<<"$eviction"
eventually prints '^7.7.7.$' cat seeds
kill -KILL "$(pgrep -o -u 2001 -f '^/bin/sh /orlop/job/launcher')"
kubectl wait --for=condition=Failed --timeout=5m "job/$job"
ann orlop queue list
is_clean

# A job never runs without its file.
first=$(ann orlop queue submit --parsable --gpus 1 --wrap true)
job=$(ann orlop queue submit --parsable --dependency "afterany:$first" --wrap 'touch ran')
rm $state/"$job"@*
ann orlop queue cancel "$first"
eventually prints 'environment is missing' ann orlop queue explain "$job"
test ! -e ran

# Without a place for the file, a job that is to have all variables is refused.
chmod 500 $state
ann "${submit[@]}" show.sh 2>said && exit 1
prints 'cannot inherit your environment, because it cannot be stored' cat said
ann SEED=7 "${submit[@]}" --export SEED,RANK=8 show.sh
prints '^7///tmp/////8.$' cat out
chmod 700 $state
"${submit[@]}" show.sh 2>said && exit 1
prints 'because the job runs as UID 2001' cat said
is_clean
mv .local /srv/local
ln -s /srv/local .local
ann "${submit[@]}" show.sh 2>said && exit 1
prints 'a link to /srv/local/state/orlop, which the job lacks' cat said
is_clean
