# Each node has two CPUs, and the first two have four GPUs. Names of nodes and IDs of jobs differ, so the cases do not print them.

same 'directory, arguments and umask' <<'END'
script a.sh 'echo "$PWD $SLURM_SUBMIT_DIR $# $1 $2 $(umask) $(id -u)"; srun sh -c umask'
umask 027
job a.sh 'a b' '$HOME'
stat -c %a slurm-*.out
END

same 'directories and variables of a called script' <<'END'
script in.sh 'cd /missing 2>/dev/null || cd $WORK' 'if pushd /missing 2>/dev/null; then echo entered; fi' 'echo "${PWD##*/}"'
script a.sh 'set -eu; bash in.sh; source ./in.sh; srun bash ../in.sh'
mkdir work
VARIABLES=WORK=$PWD/work job a.sh
END

same 'a directory that is missing everywhere' <<'END'
script a.sh 'cd missing || echo $?' 'cd missing; [ $? = 0 ] || echo tested' 'found=$(cd /missing 2>/dev/null && pwd); echo "$found."' 'pushd .. >/dev/null; popd >/dev/null' \
    'cd; pwd'
job -e /dev/null a.sh
END

same 'tracing cd' <<'END'
script a.sh 'set -x' 'cd /'
job a.sh
END

same 'project directory' <<'END'
script a.sh 'pwd'
job --chdir /srv/project --output "$PWD/a.out" a.sh
END

same 'environment' <<'END'
script a.sh '#SBATCH -N2 -n3 -J name' 'echo "$SEED $SLURM_JOB_NAME $SLURM_JOB_PARTITION $SLURM_JOB_USER"' \
    'show() { env | grep -E "^SLURM_(NTASKS|NPROCS|NNODES|JOB_NUM_NODES|TASKS_PER_NODE|NODEID|PROCID|LOCALID|STEP_ID|STEP_NUM_[A-Z]*|RESTART_COUNT)=" | sort | xargs; }' \
    'show; srun bash -c "$(declare -f show); show" | sort'
VARIABLES=SEED=7 job a.sh
END

for allocation in '-n2 -N1' '-N2' '-N2 -n3' '-N2 --ntasks-per-node=2'; do
    ALLOCATION=$allocation same "tasks with $allocation" <<'END'
script a.sh "#SBATCH $ALLOCATION" 'echo once; last=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | tail -n1)' \
    'scontrol show hostname | wc -l' \
    'for options in "" -n1 -n2 "-N1 -n1 -w $last" "-N1 -n1 -r $((SLURM_NNODES - 1))" --ntasks-per-node=1; do' \
    '    srun $options sh -c "echo \$SLURM_PROCID:\$SLURM_LOCALID:\$([ \$SLURMD_NODENAME = $SLURMD_NODENAME ]; echo \$?)" | sort | xargs' \
    'done'
job a.sh
END
done

same 'input, output and exit codes of tasks' <<'END'
script a.sh '#SBATCH -N2 -n3 -o a.out -e errors' 'printf "x\ny" | srun -l cat | sort' \
    'srun printf "[%s]\n" "a  b" "" "it'"'"'s \$x" | sort' \
    'srun -o task-%t.out sh -c "echo \$SLURM_PROCID; echo error >&2"' \
    'srun -o own-%t.out -e shared.out sh -c "echo \$SLURM_PROCID; [ \$SLURM_PROCID != 0 ] || echo error >&2"' \
    'srun sh -c "echo error >&2" 2>&1 >/dev/null | grep -c error' \
    'srun /usr/bin/seq -f "row %g end" 50000 | sort | md5sum' \
    'srun -n1 -N1 -o both.out -e both.out sh -c "echo output; sleep 1; echo error >&2"' \
    'srun sh -c "exit \$((SLURM_PROCID * 3))"; echo $?' \
    'srun -K sh -c "[ \$SLURM_PROCID = 2 ] && exit 3; exec sleep 30"; echo $?' \
    'mkdir b; cd b; X=1 srun --export=ALL,Y=2 sh -c "echo \$X \$Y \${PWD##*/}"'
job a.sh
END

same 'steps in the background' <<'END'
script a.sh '#SBATCH -N2 -n2' 'for step in 1 2 3 4; do' \
    '    srun -N1 -n1 --exclusive sh -c "mkdir busy-\$SLURMD_NODENAME && sleep 2 && rmdir busy-\$SLURMD_NODENAME && echo ok" &' \
    'done; wait'
job a.sh
END

same 'a signal for a step' <<'END'
script a.sh '#SBATCH -N2' 'srun sh -c "trap \"echo saved >>saved.out; exit 0\" USR1; echo >>ready; while sleep 1 & wait; do :; done" &' \
    'until [ "$(cat ready 2>/dev/null | wc -l)" = 2 ]; do sleep 1; done; kill -USR1 $!; wait'
job a.sh
END

same 'the name of the first node' <<'END'
script a.sh '#SBATCH -N2' 'echo hello >page; busybox httpd -f -p 8000 & sleep 1' \
    'for name in $(hostname) $SLURMD_NODENAME $(scontrol show hostnames | head -n1); do srun busybox wget -qO- "http://$name:8000/page"; done; kill $!'
job a.sh
END

same 'the last output of cancelled tasks' <<'END'
script a.sh '#SBATCH -N2' 'trap : TERM' \
    'srun bash -c "trap \"sleep 3; echo saved; exit\" TERM; echo >>ready; while :; do sleep 1 & wait; done"'
script b.sh 'grep -c saved log'
id=$(submit -o log a.sh)
until [ "$(cat ready 2>/dev/null | wc -l)" = 2 ]; do sleep 0.2; done
next=$(submit --dependency "afterany:$id" b.sh)
cancel "$id"
finish "$next"
END

same 'module, and a new PATH' <<'END'
script a.sh '#SBATCH -N2' 'module purge; module load tool; PATH=/usr/bin:/bin; srun env | grep ^TOOL_VERSION'
job a.sh
END

same 'variables that the script does not name' <<'END'
script a.sh '#SBATCH -N2' 'show() { env | grep -E "^(SE.D|OTH.R|API_TOK.N|EMPT.)=" | sort | xargs; }' \
    'show; srun --export=ALL /bin/bash -c "$(declare -f show); show"'
export VARIABLES='SEED=7 OTHER=$x;y API_TOKEN=secret EMPTY='
job -o default.out a.sh
for list in ALL NONE SEED SEED,OTHER=2 ALL,SEED=8; do job -o "$list.out" --export=$list a.sh; done
END

same 'the environment at submission, in every task of an array' <<'END'
script a.sh '#SBATCH --array=1-2 -o task-%a.out' 'printf "[%s]\n" "$TEXT"; greet'
PROFILE='export TEXT=$(printf "a  '"'"'b\n\"c\\"); greet() { echo hello; }; export -f greet' job a.sh
END

same 'conda' <<'END'
report='import os, sys; print(sys.prefix, sys.version_info[:2], os.environ["CONDA_SHLVL"], os.environ["CONDA_DEFAULT_ENV"])'
script a.sh '#SBATCH -N2' 'set -e; source /srv/software/conda/etc/profile.d/conda.sh; conda activate fit' \
    "python -c '$report'; srun python -c '$report'"
script b.sh 'set -e; eval "$(conda shell.bash hook)"; conda activate fit' "python -c '$report'"
script c.sh "python -c '$report'"
job -o none.out a.sh
export PROFILE='source /srv/software/conda/bin/activate base'
job -o base.out a.sh
job -o hook.out b.sh
PROFILE+='; conda activate fit' job -o active.out c.sh
grep -l 'envs/fit (3, 11)' *.out | wc -l | grep -x 4
END

same 'a virtual environment' <<'END'
login /srv/software/conda/bin/python -m venv --without-pip venv
echo 'import os; value = os.environ.get("SEED", "default")' >"$(echo venv/lib/*/site-packages)/seed.py"
script a.sh '#SBATCH -N2' 'srun python -c "import seed, sys; print(seed.value, sys.prefix)"'
VARIABLES=SEED=7 PROFILE='source venv/bin/activate' job -o a.out a.sh
grep -c '^7 .*/venv$' a.out
END

same 'a read-only data set of another user' <<'END'
script a.sh '#SBATCH -N2' 'srun sh -c "cat /srv/data/reads/*.txt | wc -l"; stat -c "%u %a" /srv/data/reads' \
    'touch /srv/data/reads/c.txt || echo read-only; cat /srv/data/private || echo private'
job -o a.out -e /dev/null a.sh
grep -cx 8 a.out
END

same 'working in a file system of the site' <<'END'
work=/srv/scratch/ann/$SYSTEM/work
install -d -o 2001 "$work"
echo "$work" >path
script in.sh 'pushd "$(<path)" >/dev/null; rm -f *.tmp; pwd'
touch keep.tmp "$work/old.tmp"
job -N2 --wrap "srun bash in.sh; cd $work; touch result"
ls *.tmp "$work"
cd "$work" && job -o "$OLDPWD/there.out" --wrap pwd
END

same 'a directory that only the submitter has' <<'END'
echo "alias cds='cd /srv/login/ann'" >aliases
script a.sh 'source ./aliases; echo "archive it in /srv/login/ann" # cd /srv/login/ann' \
    '[ -d /srv/login/ann ] || echo absent; touch /srv/login/ann/result; echo $?' \
    'cd /srv/login/ann || echo handled; if ! cd "$(echo /srv/login/ann)"; then echo tested; fi' \
    'if [ ! -e aliases ]; then' 'sbatch a.sh' 'fi'
job -e /dev/null a.sh
END

same 'the name of a node' <<'END'
script a.sh '#SBATCH -N2' 'diff <(scontrol show hostnames | sort) <(srun sh -c "echo \$SLURMD_NODENAME" | sort) && echo listed' \
    '[ $SLURMD_NODENAME = $(scontrol show hostnames | head -n1) ] && echo first'
job a.sh
END

same 'a job asks about itself' <<'END'
script a.sh '#SBATCH -N2 -n3 -J name -t 2-3:30 -o a.out' \
    'scontrol show job $SLURM_JOB_ID | tr " " "\n" | grep -E "^(JobName|JobState|Partition|TimeLimit|NumNodes|NumTasks|WorkDir)=" | sort' \
    'squeue -h -j $SLURM_JOB_ID -o %l; squeue -h -j $SLURM_JOB_ID -o %L | sed -E "s/:(2[5-9]|30):..$//"' \
    'squeue -h -j $SLURM_JOB_ID -o %e | tr 0-9 N' \
    'scontrol show job 99999 2>/dev/null || echo unknown; sacct -j $SLURM_JOB_ID 2>/dev/null | wc -l; echo done'
job a.sh
END

same 'a job finds its command line and resources' <<'END'
script a.sh '#SBATCH --gres=gpu:t4:2 --mem=300M -A lab -o a.out' 'basename "$0"; scontrol show job $SLURM_JOB_ID | grep Command=' \
    'scontrol -d show job $SLURM_JOB_ID | tr " " "\n" | grep -E "^(Account|MinMemoryNode|TresPerNode|GRES)=" | sort' \
    'scontrol show hostnames 10.0.0.1,a.b.c'
job a.sh -e 10
END

same 'a requeued job truncates its output on request' <<'END'
job -o a.out -e /dev/null --open-mode=truncate \
    --wrap 'echo "attempt ${SLURM_RESTART_COUNT:-0}"; [ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeue $SLURM_JOB_ID; sleep 60; }'
END

same 'srun asks for more than the job has' <<'END'
job --wrap 'srun -n9 true; echo $?; srun -N2 true; echo $?'
END

same 'several nodes, but no srun' <<'END'
job -N2 --wrap 'echo "once on $SLURM_NNODES nodes"'
END

same 'a failure, and its dependent jobs' <<'END'
script a.sh 'set -e; srun false; echo continued'
script b.sh 'echo "$1" >>order.out'
id=$(submit a.sh)
next=$(submit -o /dev/null --dependency "afternotok:$id" b.sh first)
job -o /dev/null --dependency "afterok:$next" b.sh second
finish "$id"
END

same 'a dependent job waits for a cancelled one' <<'END'
script a.sh 'trap "sleep 8; echo ended >>order.out; exit" TERM; touch ready; while :; do sleep 1 & wait; done'
script b.sh 'echo started >>order.out'
id=$(submit -o /dev/null a.sh)
next=$(submit -o /dev/null --dependency "afterany:$id" b.sh)
until [ -e ready ]; do sleep 0.2; done
cancel "$id"
finish "$next"
END

same 'cancelled tasks of an array' <<'END'
script a.sh '#SBATCH --array=701-704%1 -o task-%a.out' 'echo "$SLURM_ARRAY_TASK_ID of $SLURM_ARRAY_TASK_COUNT"' \
    '[ $SLURM_ARRAY_TASK_ID != 701 ] || exec sleep 200'
id=$(submit a.sh)
until grep -qs 701 task-701.out; do sleep 0.2; done
cancel "${id}_703"
cancel "${id}_701"
finish "$id"
END

for option in requeue no-requeue; do
    OPTION=$option same "a lost node with $option" <<'END'
script a.sh "#SBATCH -N2 --$OPTION -o /dev/null" 'echo "attempt ${SLURM_RESTART_COUNT:-0}" >>attempts.out' \
    '[ ! -e node ] || exit 0' 'srun -N1 -n1 -r1 sh -c "echo \${ORLOP_NODE_NAME:-\$SLURMD_NODENAME} >node; sleep 200"'
id=$(submit a.sh)
until [ -s node ]; do sleep 0.2; done
lose "$(<node)"
finish "$id"
END
done

same 'options after the script' <<'END'
script a.sh 'echo "$*"'
job -o a.out a.sh -e 10 -t 4 --epochs 3
END

same 'the names of all variables' <<'END'
# Orlop has no slurm.conf and no protocol between srun and its tasks. Its check of `cd` is in BASH_ENV. The image's
# modules set MANPATH, and the node sets NVIDIA_VISIBLE_DEVICES.
skipped='_$|ORLOP_|BASH_|.*MANPATH|NVIDIA_|SLURM_(CONF|WORKING_CLUSTER|SRUN_COMM|LAUNCH_NODE|STEP_LAUNCHER|JOB_CPUS_PER_NODE_PACK|CPU_BIND|UMASK|DISTRIBUTION)|SRUN_DEBUG|SLURMD_TRES'
script names.sh "compgen -e | grep -Ev '^($skipped)' | xargs"
script a.sh 'bash names.sh; srun bash names.sh | uniq'
number=0
for options in '' '-N2 -c2 --gres=gpu:2 -A lab --mem=1G' '--ntasks=2 -N1 --gpus-per-task=1' '-N1 -G2 --cpus-per-gpu=1' '-a 3 --ntasks-per-node=2'; do
    job -o $((number += 1)).out $options a.sh
done
END

same 'a program that divides its data by WORLD_SIZE' <<'END'
script rows.sh 'echo $((1000 / ${WORLD_SIZE:-1})) rows'
job --ntasks=2 --wrap 'bash rows.sh; srun true; bash rows.sh; srun -n1 bash rows.sh'
END

same 'a script counts its GPUs and CPUs' <<'END'
script count.sh 'for list in "$CUDA_VISIBLE_DEVICES" "$SLURM_JOB_GPUS" "$SLURM_STEP_GPUS"; do echo -n "$(echo $list | tr , " " | wc -w) "; done' \
    'echo $SLURM_GPUS_ON_NODE $SLURM_CPUS_ON_NODE $(nproc)'
job -o all.out --gres=gpu:4 --wrap 'bash count.sh; srun bash count.sh; srun --gres=none bash count.sh'
job -o tasks.out -N1 --ntasks=2 --gpus-per-task=2 --wrap 'bash count.sh; srun bash count.sh; srun env | grep ^CUDA_VISIBLE | sort'
job -o whole.out --exclusive --gres=gpu:1 --wrap 'bash count.sh; echo $SLURM_TASKS_PER_NODE; srun env | grep ^CUDA_VISIBLE'
END

same 'GPU types, features and names of nodes' <<'END'
script a.sh 'srun sh -c "echo \${ORLOP_NODE_NAME:-\$SLURMD_NODENAME}"'
for options in --gres=gpu:a100:1 --gpus=t4:1 '-C t4' '-C ib&a100' '-N2 -C a100|t4' "-G1 -x $A100_NODE" "-G1 -x $T4_NODE" \
    "-w $CPU_NODE,$T4_NODE" --gres=gpu:v100:1 '-C fast' '-x missing' '-w missing' '-p missing'; do
    install -o 2001 /dev/null nodes
    echo $(job -o nodes $options a.sh) $(sed "s/$A100_NODE/a100/; s/$T4_NODE/t4/; s/$CPU_NODE/cpu/" nodes | sort)
done
END

same 'an exclusive job has its node alone' <<'END'
id=$(submit -o /dev/null --exclusive -w "$CPU_NODE" --wrap 'touch began; sleep 8; echo first >>order.out')
until [ -e began ]; do sleep 0.2; done
job -o /dev/null -w "$CPU_NODE" --wrap 'echo second >>order.out'
END

same 'variables of steps without ALL' <<'END'
script a.sh 'export OWN=1; show="echo \$OWN.\$SEED.\$SLURM_PROCID"' \
    'srun /bin/sh -c "$show"; srun --export=OWN,SEED=8 /bin/sh -c "$show"; srun --export=ALL /bin/sh -c "$show"'
job -o none.out --export=NONE a.sh
job -o named.out --export=SEED=7 a.sh
VARIABLES='SBATCH_OUTPUT=variable.out SBATCH_EXPORT=ALL,SEED=9' job a.sh
END

for options in -N1 -N2 --array=1-2; do
    OPTIONS=$options same "a job requeues itself with $options" <<'END'
script a.sh "#SBATCH $OPTIONS -o /dev/null" 'state=epochs$SLURM_ARRAY_TASK_ID.out' \
    'trap "scontrol requeue $SLURM_JOB_ID; exit 0" USR1' 'echo "attempt ${SLURM_RESTART_COUNT:-0}" >>$state' \
    '[ $(wc -l <$state) = 3 ] || { scancel --batch --signal=USR1 ${SLURM_ARRAY_JOB_ID:-$SLURM_JOB_ID}${SLURM_ARRAY_TASK_ID:+_$SLURM_ARRAY_TASK_ID}; sleep 60 & wait; }'
id=$(submit a.sh)
job -o report.out --dependency "afterok:$id" --wrap 'cat epochs* | wc -l'
END
done

same 'a job requeues itself at its time limit' <<'END'
script a.sh '#SBATCH -t 1 -o /dev/null' 'trap "echo saved >>a.out; scontrol requeue $SLURM_JOB_ID; exit" TERM' \
    '[ -e a.out ] || { sleep 600 & wait; }' 'echo resumed >>a.out'
job a.sh
END

same 'a job must not be requeued' <<'END'
job --no-requeue -e /dev/null --wrap 'scontrol requeue $SLURM_JOB_ID; echo $?'
END

same 'a job submits itself and others' <<'END'
script a.sh '#SBATCH -o /dev/null' 'export LINK=$((LINK + 1)); echo "link $LINK: $*" >>chain.out' \
    '[ $LINK = 3 ] && touch done || sbatch --dependency=afterok:$SLURM_JOB_ID "$0" "$@"'
job a.sh -n 2
until [ -e done ]; do sleep 0.2; done
script inner.sh 'greet; exit 3'
script b.sh 'greet() { echo hello; }; export -f greet' 'sbatch -n2 -W -o inner.out inner.sh 2>/dev/null | tr -s 0-9 N; echo ${PIPESTATUS[0]}' \
    'id=$(sbatch --parsable -o /dev/null --wrap "sleep 60; touch late.out"); scancel $id; sleep 3; scancel $id; echo $?'
job -o b.out b.sh
END

same 'a job inherits the variables of the job that submitted it' <<'END'
script next.sh '#SBATCH -o next.out' 'echo $SLURM_ARRAY_TASK_ID $SLURM_NTASKS $SLURM_CPUS_PER_TASK $SLURM_CPUS_ON_NODE $SLURM_JOB_NAME' \
    'trap "echo signalled" USR1; scancel -b -s USR1 $SLURM_JOB_ID; sleep 2'
job --array=7 --ntasks=1 -c2 -o /dev/null --wrap 'sbatch --wait next.sh'
END

same 'scancel signals the steps, the script or both' <<'END'
script child.sh 'trap "echo $1 >>got" USR1; echo >>ready; until [ -e stop ]; do sleep 0.2 & wait; done'
script a.sh 'trap "echo script >>got" USR1; bash child.sh child & srun bash child.sh task &' \
    'until [ "$(cat ready 2>/dev/null | wc -l)" = $((SLURM_NNODES + 1)) ]; do sleep 0.2; done' \
    'scancel $1 -s USR1 $SLURM_JOB_ID; sleep 3; touch stop; wait; wait; sort got | xargs; rm got ready stop'
for nodes in 1 2; do
    for option in '' -b -f; do job -N$nodes -o "$nodes$option.out" -e /dev/null a.sh $option; done
done
END

same 'a job cancels itself' <<'END'
job -o /dev/null --wrap 'scancel $SLURM_JOB_ID; sleep 2; touch continued.out'
END

same 'the warning signal goes to the steps' <<'END'
script a.sh '#SBATCH -t 2 --signal=USR1@100' 'trap "echo script" USR1' \
    'srun bash -c "trap \"echo task; exit\" USR1; while :; do sleep 1 & wait; done"'
job -e /dev/null a.sh
END

same 'a user cannot evict running jobs' <<'END'
id=$(submit -N3 -c2 -o /dev/null --wrap 'echo started >>a.out; sleep 15; echo ended >>a.out')
until [ -e a.out ]; do sleep 0.2; done
submit_urgent >/dev/null || true
finish "$id"
END

same 'the expected start after short jobs' <<'END'
running=$(submit -N3 -c2 -t 240 -o /dev/null --wrap 'touch began; sleep 250')
until [ -e began ]; do sleep 0.2; done
waiting=$(submit -c2 -t 240 -o /dev/null --wrap true)

# The user's last jobs were short, and this one outlasts them.
sleep 90
minutes=$((($(date -d "$(expected_start "$waiting")" +%s) - $(date +%s)) / 60))
[ $minutes -gt 120 ] && echo 'starts in hours'
cancel "$waiting"
cancel "$running"
finish "$running"
END

same 'a long job fits on the only idle node, and an earlier job waits for the busy ones' <<'END'
running=$(submit -N2 -c2 -t 240 -o /dev/null --wrap 'touch began; sleep 250')
until [ -e began ]; do sleep 0.2; done
waiting=$(submit -N2 -c2 -t 240 -o /dev/null --wrap true)
until expected_start "$waiting" >/dev/null; do sleep 0.5; done

long=$(submit -c2 -t 480 -o /dev/null --wrap 'touch started')
sleep 20
[ -e started ] && echo starts || echo waits
cancel "$waiting"
cancel "$running"
finish "$long" >/dev/null
END

differs 'A long option of `submit`, such as `--time`, after the script' <<'END'
script a.sh 'echo "$*" >arguments'
job -o /dev/null a.sh --time 4 >/dev/null
[ -n "$(<arguments)" ] && echo 'goes to the script' || echo 'applies to the job'
END

differs 'Submitting from a directory that the job lacks' <<'END'
cd /srv/login/ann
job -o /dev/null --wrap true
END

differs 'A `cd` fails, and the script does not check it' <<'END'
echo /srv/login/ann >path
script a.sh 'pushd /srv/login/ann >/dev/null 2>&1; true'
script b.sh 'trap "touch trap.out" EXIT' 'cd $(<path); trap - EXIT'
printf '#!/bin/sh -u\ncd $(cat path); true\n' >c.sh
{
    for file in a.sh b.sh c.sh; do job -o /dev/null $file; done
    job -o /dev/null -N2 --wrap 'srun -N1 -n1 -r1 bash a.sh; true'
} | uniq
END

differs 'The job calls a command such as `scontrol update`' <<'END'
job -o /dev/null --wrap 'scontrol update JobId=$SLURM_JOB_ID Comment=a; true'
END

differs 'The script reads the output of a query such as `sinfo`' <<'END'
job -o /dev/null --wrap 'sinfo | wc -l'
END

differs 'An `sbatch` in the job fails' <<'END'
job -o /dev/null --wrap 'sbatch missing.sh; true'
END

differs 'An option such as `--begin` or `--nice`' <<'END'
script a.sh '#SBATCH --begin=now' true
job -o /dev/null a.sh
END

differs 'The output file cannot take all output' <<'END'
mount -t tmpfs -o size=64k,uid=2001 small . && cd "$PWD"
for host in /srv/hosts/w?; do [ $SYSTEM = slurm ] || on "${host##*/}" mount -t tmpfs -o size=64k,uid=2001 small "$PWD"; done
job -o result --wrap 'seq 50000; true'
END

differs 'The directory of the output file is missing' <<'END'
job -o logs/a --wrap true
END

differs 'Windows line endings' <<'END'
printf '#!/bin/sh\r\ntrue\r\n' >a.sh
job -o /dev/null a.sh
END

differs 'The output of an earlier attempt' <<'END'
script a.sh '[ ! -e node ] || exit 0; echo first; echo ${ORLOP_NODE_NAME:-$SLURMD_NODENAME} >node; sleep 200'
id=$(submit -o log a.sh)
until [ -s node ]; do sleep 0.2; done
lose "$(<node)"
finish "$id" >/dev/null
grep -q first log && echo 'is kept' || echo 'is erased'
END
