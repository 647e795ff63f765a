# Each node has two CPUs. Names of nodes and IDs of jobs differ, so the cases do not print them.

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
script a.sh 'cd missing; echo $?' 'found=$(cd /missing 2>/dev/null && pwd); echo "$found."' 'pushd .. >/dev/null; popd >/dev/null' \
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
    'srun sh -c "echo error >&2" 2>&1 >/dev/null | grep -c error' \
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
    'for name in $(hostname) $(scontrol show hostnames | head -n1); do srun busybox wget -qO- "http://$name:8000/page"; done; kill $!'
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
    '[ ! -e node ] || exit 0' 'srun -N1 -n1 -r1 sh -c "echo \$SLURMD_NODENAME >node; sleep 200"'
id=$(submit a.sh)
until [ -s node ]; do sleep 0.2; done
lose "$(<node)"
finish "$id"
END
done

differs 'Options after the script' <<'END'
script a.sh 'echo "$*" >arguments'
job -o /dev/null a.sh -t 4 >/dev/null
[ -n "$(<arguments)" ] && echo 'go to the script' || echo 'apply to the job'
END

differs 'A variable that the script does not name' <<'END'
script a.sh 'env | grep ^SE.D='
[ "$(VARIABLES=SEED=7 job -o /dev/null a.sh)" = succeeded ] && echo 'is inherited' || echo 'is not inherited'
END

differs 'Submitting outside the shared directories' <<'END'
cd /var/tmp
job -o /dev/null --wrap true
END

differs '`cd` to a directory that is not shared' <<'END'
script in.sh 'pushd /srv/work >/dev/null 2>&1; true'
job -o /dev/null --wrap 'srun bash in.sh; true'
END

differs 'Writing to a directory that is not shared' <<'END'
install -d -o 2001 /srv/scratch
job -o /dev/null --wrap 'touch /srv/scratch/result; true'
END

differs '`cd` to such a directory, with a computed path' <<'END'
echo /srv/work >path
script a.sh 'main() { cd "$(<path)" || echo missing; }' 'main || exit'
script b.sh 'trap "touch trap.out" EXIT' 'cd $(ls -d $(<path)); trap - EXIT # not a bare cd'
printf '#!/bin/sh -u\ncd $(cat path); true\n' >c.sh
{
    for file in a.sh b.sh c.sh; do job -o /dev/null $file; done
    job -o /dev/null -N2 --wrap 'srun -N1 -n1 -r1 bash a.sh; true'
} | uniq
END

differs 'Several nodes, but no `srun` or `mpirun`' <<'END'
job -o /dev/null -N2 --wrap true
END

differs 'An option such as `--begin` or `--nodelist`' <<'END'
script a.sh '#SBATCH --begin=now' true
job -o /dev/null a.sh
END

differs 'The job calls `sbatch`, `squeue` or `scontrol show job`' <<'END'
script a.sh 'true; scontrol show job $SLURM_JOB_ID; true'
job -o /dev/null a.sh
END

differs '`srun` asks for more than the job has, and the script continues' <<'END'
job -o /dev/null --wrap 'srun -n9 true; true'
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
script a.sh '[ ! -e node ] || exit 0; echo first; echo $SLURMD_NODENAME >node; sleep 200'
id=$(submit -o log a.sh)
until [ -s node ]; do sleep 0.2; done
lose "$(<node)"
finish "$id" >/dev/null
grep -q first log && echo 'is kept' || echo 'is erased'
END
