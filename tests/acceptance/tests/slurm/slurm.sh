# Starts a Slurm with three nodes on this host, and defines what the cases do on it.

state=/var/lib/slurm
SLURM_CONF=/etc/slurm/slurm.conf
mkdir -p /etc/slurm $state/{state,n0,n1,n2}
echo 'ann:x:2001:2001::/srv/home/ann:/bin/bash' >>/etc/passwd
echo 'ann:x:2001:' >>/etc/group
echo '127.0.0.1 n0 n1 n2' >>/etc/hosts

(umask 077 && head -c 128 /dev/urandom >$state/key)
munged --force --key-file=$state/key --socket=$state/munge --pid-file=$state/munge.pid --log-file=$state/munge.log \
    --seed-file=$state/seed

for gpu in 0 1 2 3; do mknod $state/gpu$gpu c 1 3; done
cat >/etc/slurm/gres.conf <<END
NodeName=n0 Name=gpu Type=a100 File=$state/gpu[0-3] Flags=nvidia_gpu_env
NodeName=n1 Name=gpu Type=t4 File=$state/gpu[0-3] Flags=nvidia_gpu_env
END

cat >$SLURM_CONF <<END
ClusterName=reference
SlurmctldHost=ctl(127.0.0.1)
SlurmUser=root
# A requeued job waits until its credential has expired.
AuthInfo=socket=$state/munge,cred_expire=5
StateSaveLocation=$state/state
SlurmdSpoolDir=$state/%n
SlurmctldPidFile=$state/ctl.pid
SlurmdPidFile=$state/%n.pid
SlurmctldLogFile=$state/ctl.log
SlurmdLogFile=$state/%n.log
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/affinity
GresTypes=gpu
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
SchedulerParameters=sched_interval=1,bf_interval=1,batch_sched_delay=0
NodeName=n0 NodeAddr=127.0.0.1 Port=17000 CPUs=2 RealMemory=4000 Gres=gpu:a100:4 Features=ib,a100
NodeName=n1 NodeAddr=127.0.0.1 Port=17001 CPUs=2 RealMemory=4000 Gres=gpu:t4:4 Features=ib,t4
NodeName=n2 NodeAddr=127.0.0.1 Port=17002 CPUs=2 RealMemory=4000
PartitionName=lab Nodes=n0,n1,n2 Default=YES State=UP
END
slurmctld -c
# The nodes lack /srv/login, as jobs on Orlop do.
unshare --mount sh -ec 'mount -t tmpfs -o ro empty /srv/login; slurmd -N n0; slurmd -N n1; slurmd -N n2'
eventually prints '^idle.idle.idle.$' sinfo -hNo %t >/dev/null

A100_NODE=n0 T4_NODE=n1 CPU_NODE=n2

submit() { login sbatch --parsable "$@"; }

finish() {
    while [ -n "$(squeue --noheader --jobs "$1")" ]; do sleep 0.2; done
    case $(squeue --noheader --states all --jobs "$1" --format %T | sort -u | grep -v COMPLETED) in
        '') echo succeeded ;;
        TIMEOUT) echo 'timed out' ;;
        *) echo failed ;;
    esac
}

cancel() { scancel "$1"; }

# submit_urgent: a job for all nodes, with the highest priority that a user can ask for.
submit_urgent() { submit --priority=TOP -N3 -c2 -o /dev/null --wrap true; }

expected_start() { squeue --noheader --start --jobs "$1" --format %S | grep T; }

# lose NODE
lose() {
    scontrol update NodeName="$1" State=DOWN Reason=test
    sleep 3
    scontrol update NodeName="$1" State=RESUME
}
