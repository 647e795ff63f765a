# Starts a Slurm with two nodes on this host, and defines what the cases do on it.

state=/var/lib/slurm
SLURM_CONF=/etc/slurm/slurm.conf
mkdir -p /etc/slurm $state/{state,n0,n1}
echo 'ann:x:2001:2001::/srv/home/ann:/bin/bash' >>/etc/passwd
echo 'ann:x:2001:' >>/etc/group
echo '127.0.0.1 n0 n1' >>/etc/hosts

(umask 077 && head -c 128 /dev/urandom >$state/key)
munged --force --key-file=$state/key --socket=$state/munge --pid-file=$state/munge.pid --log-file=$state/munge.log \
    --seed-file=$state/seed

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
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
SchedulerParameters=sched_interval=1,bf_interval=1,batch_sched_delay=0
NodeName=n0 NodeAddr=127.0.0.1 Port=17000 CPUs=2 RealMemory=4000
NodeName=n1 NodeAddr=127.0.0.1 Port=17001 CPUs=2 RealMemory=4000
PartitionName=lab Nodes=n0,n1 Default=YES State=UP
END
slurmctld -c
# The nodes lack /srv/login, as jobs on Orlop do.
unshare --mount sh -ec 'mount -t tmpfs -o ro empty /srv/login; slurmd -N n0; slurmd -N n1'
eventually prints '^idle.idle.$' sinfo -hNo %t >/dev/null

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

# lose NODE
lose() {
    scontrol update NodeName="$1" State=DOWN Reason=test
    sleep 3
    scontrol update NodeName="$1" State=RESUME
}
