//! The flags for node capacity, eviction and graceful shutdown. They have the kubelet's names.

use super::duration::duration;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::quantity::Quantity;
use orlop_node::{
    CpuSet, Eviction, HugePages, NodeConfig, Numa, Shutdown, Signal, Threshold, TopologyPolicy, TopologyScope,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The flags for resources and eviction.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ResourceArgs {
    /// Maximum number of pods on this node; more than 253 need a larger pod CIDR, which only a master can set
    #[arg(long, value_name = "COUNT", default_value_t = 110)]
    max_pods: u32,
    /// Maximum number of processes and threads in each pod; -1 for no limit [default: half of the host's limit]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true,
          value_parser = clap::value_parser!(i64).range(-1..=4_194_304))]
    pod_max_pids: Option<i64>,
    /// Resources reserved for the host and unavailable to pods, such as `cpu=500m,memory=1Gi,ephemeral-storage=5Gi`
    #[arg(long, visible_alias = "kube-reserved", value_name = "RESOURCE=AMOUNT", value_delimiter = ',', value_parser = reservation)]
    system_reserved: Vec<Reservation>,
    /// CPU manager policy; `static` gives exclusive CPUs to containers of Guaranteed pods that request whole CPUs
    #[arg(long, value_name = "POLICY", default_value = "none", value_parser = ["none", "static"])]
    cpu_manager_policy: String,
    /// CPUs reserved for the host, such as `0-1` [default: the first CPU with the `static` policy]
    #[arg(long, value_name = "LIST")]
    reserved_cpus: Option<CpuSet>,
    /// Memory manager policy; `Static` pins the memory and huge pages of Guaranteed pods to NUMA nodes
    #[arg(long, value_name = "POLICY", default_value = "None", value_parser = ["None", "Static"])]
    memory_manager_policy: String,
    /// Memory reserved for the host on each NUMA node with the `Static` policy, such as `0:memory=1Gi;1:memory=100Mi`
    #[arg(long, value_name = "NODE:memory=AMOUNT", value_delimiter = ';', value_parser = numa_reservation)]
    reserved_memory: Vec<(u16, i64)>,
    /// How strictly exclusive CPUs, pinned memory and the devices of device plugins are aligned on NUMA nodes
    #[arg(long, value_name = "POLICY", default_value = "none",
          value_parser = ["none", "best-effort", "restricted", "single-numa-node"])]
    topology_manager_policy: String,
    /// Whether --topology-manager-policy aligns each container separately or a whole pod
    #[arg(long, value_name = "SCOPE", default_value = "container", value_parser = ["container", "pod"])]
    topology_manager_scope: String,
    /// Comma-separated thresholds below which pods are evicted immediately
    #[arg(long, value_name = "SIGNAL<AMOUNT", value_delimiter = ',', default_value = Eviction::HARD)]
    eviction_hard: Vec<Threshold>,
    /// Comma-separated thresholds below which pods are evicted after --eviction-soft-grace-period
    #[arg(long, value_name = "SIGNAL<AMOUNT", value_delimiter = ',')]
    eviction_soft: Vec<Threshold>,
    /// Grace period for each soft eviction threshold, such as `memory.available=90s`
    #[arg(long, value_name = "SIGNAL=DURATION", value_delimiter = ',', value_parser = grace)]
    eviction_soft_grace_period: Vec<(Signal, Duration)>,
    /// Maximum termination grace period, in seconds, for pods evicted by a soft threshold
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    eviction_max_pod_grace_period: u32,
    /// How long the node keeps a pressure condition after the pressure has ended
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    eviction_pressure_transition_period: Duration,
    /// Time allowed for terminating pods when the host shuts down. With 0s, their containers are stopped gracefully and
    /// restart after the boot
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration)]
    shutdown_grace_period: Duration,
    /// The final part of --shutdown-grace-period, which is reserved for critical pods
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration)]
    shutdown_grace_period_critical_pods: Duration,
}

/// One item of `--system-reserved`.
#[derive(Clone, Copy, Debug)]
enum Reservation {
    CpuMillis(i64),
    MemoryBytes(i64),
    StorageBytes(i64),
}

fn reservation(text: &str) -> Result<Reservation> {
    let pair = text.split_once('=').and_then(|(name, amount)| Some((name, Quantity::parse(amount).ok()?)));
    Ok(match pair.filter(|(_, amount)| amount.milli_value() >= 0) {
        Some(("cpu", amount)) => Reservation::CpuMillis(amount.milli_value()),
        Some(("memory", amount)) => Reservation::MemoryBytes(amount.value()),
        Some(("ephemeral-storage", amount)) => Reservation::StorageBytes(amount.value()),
        _ => bail!("expected a value such as cpu=500m, memory=1Gi or ephemeral-storage=5Gi"),
    })
}

fn numa_reservation(text: &str) -> Result<(u16, i64)> {
    match text.split_once(':').map(|(node, amount)| (node.trim().parse(), reservation(amount))) {
        Some((Ok(node), Ok(Reservation::MemoryBytes(bytes)))) => Ok((node, bytes)),
        _ => bail!("expected a NUMA node and its memory, such as 0:memory=1Gi"),
    }
}

fn grace(text: &str) -> Result<(Signal, Duration)> {
    let (signal, time) =
        text.split_once('=').context("expected SIGNAL=DURATION, such as memory.available=90s")?;
    Ok((signal.parse()?, duration(time)?))
}

impl ResourceArgs {
    /// Copies the flags into the node's configuration.
    ///
    /// # Errors
    /// If the flags contradict each other or exceed the host's resources.
    pub(crate) fn apply(&self, config: &mut NodeConfig) -> Result<()> {
        config.max_pods = self.max_pods;
        let pod_max_pids = self.pod_max_pids.or_else(orlop_node::default_pod_max_pids);
        if pod_max_pids.is_none() {
            config.warn(
                "pods have no limit on processes: enable the pids cgroup controller, or set --pod-max-pids -1",
            );
        }
        config.pod_max_pids = pod_max_pids.filter(|limit| *limit > 0);
        for reservation in &self.system_reserved {
            let (sum, more) = match *reservation {
                Reservation::CpuMillis(amount) => (&mut config.reserved_cpu_millis, amount),
                Reservation::MemoryBytes(amount) => (&mut config.reserved_memory_bytes, amount),
                Reservation::StorageBytes(amount) => (&mut config.reserved_storage_bytes, amount),
            };
            *sum = sum.saturating_add(more);
        }
        let memory = nix::sys::sysinfo::sysinfo()?.ram_total();
        ensure!(
            config.reserved_memory_bytes.unsigned_abs() < memory,
            "--system-reserved leaves none of the host's {memory} bytes of memory for pods"
        );
        if let Some(cpus) = &self.reserved_cpus {
            ensure!(
                cpus.0.is_subset(&CpuSet::online().0),
                "--reserved-cpus: this host only has the CPUs {}",
                CpuSet::online()
            );
            config.reserved_cpu_millis = i64::try_from(cpus.0.len())? * 1000;
        }
        if self.cpu_manager_policy == "static" {
            config.static_cpus = Some(self.reserved_cpus.clone().unwrap_or_default());
            // One CPU always stays shared, so the scheduler must not count it as fully allocatable.
            config.reserved_cpu_millis = config.reserved_cpu_millis.max(1);
        }
        let mut thresholds = self.eviction_hard.clone();
        for mut soft in self.eviction_soft.iter().copied() {
            let grace = self.eviction_soft_grace_period.iter().find(|(signal, _)| *signal == soft.signal);
            soft.grace = Some(
                grace
                    .with_context(|| {
                        format!(
                            "--eviction-soft requires --eviction-soft-grace-period {}=DURATION",
                            soft.signal.name()
                        )
                    })?
                    .1,
            );
            thresholds.push(soft);
        }
        config.eviction = Eviction {
            thresholds,
            max_pod_grace_period: self.eviction_max_pod_grace_period.into(),
            pressure_transition_period: self.eviction_pressure_transition_period,
        };
        let (total, critical) = (self.shutdown_grace_period, self.shutdown_grace_period_critical_pods);
        ensure!(
            critical <= total,
            "--shutdown-grace-period-critical-pods must not be longer than --shutdown-grace-period"
        );
        config.shutdown = Shutdown::new(total, critical);
        config.huge_pages = HugePages::of_host();
        config.numa = self.numa()?;
        Ok(config.numa.validate(config)?)
    }

    fn numa(&self) -> Result<Numa> {
        let is_static = self.memory_manager_policy == "Static";
        let reserved: BTreeMap<u16, i64> = self.reserved_memory.iter().copied().collect();
        ensure!(
            is_static || reserved.is_empty(),
            "--reserved-memory requires --memory-manager-policy Static"
        );
        ensure!(reserved.len() == self.reserved_memory.len(), "--reserved-memory names a NUMA node twice");
        let policy = match self.topology_manager_policy.as_str() {
            "best-effort" => TopologyPolicy::BestEffort,
            "restricted" => TopologyPolicy::Restricted,
            "single-numa-node" => TopologyPolicy::SingleNumaNode,
            _ => TopologyPolicy::None,
        };
        let scope =
            if self.topology_manager_scope == "pod" { TopologyScope::Pod } else { TopologyScope::Container };
        Ok(Numa { policy, scope, static_memory: is_static.then_some(reserved) })
    }
}
