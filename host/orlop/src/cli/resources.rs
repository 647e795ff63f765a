//! How a node shares out its machine, and when it takes it back: flags with the kubelet's names.

use super::disk::duration;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::quantity::Quantity;
use orlop_node::{CpuSet, Eviction, NodeConfig, Shutdown, Signal, Threshold};
use std::time::Duration;

/// See the module.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ResourceArgs {
    /// Most pods on this node; more than 253 take a wider --pod-cidr
    #[arg(long, value_name = "NUMBER", default_value_t = 110)]
    max_pods: u32,
    /// Maximum number of processes and threads in each pod; -1 for no limit
    #[arg(long, value_name = "NUMBER", default_value_t = -1, allow_negative_numbers = true,
          value_parser = clap::value_parser!(i64).range(-1..=4_194_304))]
    pod_max_pids: i64,
    /// What pods leave to the machine, such as `cpu=500m,memory=1Gi,ephemeral-storage=5Gi`
    #[arg(long, visible_alias = "kube-reserved", value_name = "RESOURCE=AMOUNT", value_delimiter = ',')]
    system_reserved: Vec<String>,
    /// `static` gives containers of Guaranteed pods the whole processors that they ask for, for themselves
    #[arg(long, value_name = "POLICY", default_value = "none", value_parser = ["none", "static"])]
    cpu_manager_policy: String,
    /// The processors that are left to the machine, such as `0-1` [default with `static`: the first]
    #[arg(long, value_name = "LIST")]
    reserved_cpus: Option<CpuSet>,
    /// Below what pods are evicted at once
    #[arg(long, value_name = "SIGNAL<AMOUNT", value_delimiter = ',', default_value = Eviction::HARD)]
    eviction_hard: Vec<Threshold>,
    /// Below what they are after a while
    #[arg(long, value_name = "SIGNAL<AMOUNT", value_delimiter = ',')]
    eviction_soft: Vec<Threshold>,
    /// That while, such as `memory.available=90s`
    #[arg(long, value_name = "SIGNAL=TIME", value_delimiter = ',', value_parser = grace)]
    eviction_soft_grace_period: Vec<(Signal, Duration)>,
    /// Most seconds in which a pod may end then
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    eviction_max_pod_grace_period: u32,
    /// For how long the node stays under pressure after its cause
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    eviction_pressure_transition_period: Duration,
    /// Time in which pods are terminated for good when the host shuts down. With 0s their containers are stopped
    /// gracefully and start again after the boot
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    shutdown_grace_period: Duration,
    /// The last part of that time, which is for critical pods
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    shutdown_grace_period_critical_pods: Duration,
}

fn grace(text: &str) -> Result<(Signal, Duration), String> {
    let (signal, time) = text.split_once('=').ok_or("write it as memory.available=90s")?;
    Ok((signal.parse()?, duration(time)?))
}

impl ResourceArgs {
    /// # Errors
    /// Where the flags do not fit together, or not to this machine.
    pub(crate) fn apply(&self, config: &mut NodeConfig) -> Result<()> {
        config.max_pods = self.max_pods;
        config.pod_max_pids = Some(self.pod_max_pids).filter(|limit| *limit > 0);
        for text in &self.system_reserved {
            let pair =
                text.split_once('=').and_then(|(name, amount)| Some((name, Quantity::parse(amount).ok()?)));
            let (sum, more) = match pair.filter(|(_, amount)| amount.milli_value() >= 0) {
                Some(("cpu", amount)) => (&mut config.reserved_cpu_millis, amount.milli_value()),
                Some(("memory", amount)) => (&mut config.reserved_memory_bytes, amount.value()),
                Some(("ephemeral-storage", amount)) => (&mut config.reserved_storage_bytes, amount.value()),
                _ => bail!(
                    "--system-reserved {text}: write it as cpu=500m, memory=1Gi or ephemeral-storage=5Gi"
                ),
            };
            *sum = sum.saturating_add(more);
        }
        let memory = nix::sys::sysinfo::sysinfo()?.ram_total();
        ensure!(
            config.reserved_memory_bytes.unsigned_abs() < memory,
            "--system-reserved leaves pods none of the machine's {memory} bytes of memory"
        );
        if let Some(cpus) = &self.reserved_cpus {
            ensure!(
                cpus.0.is_subset(&CpuSet::online().0),
                "--reserved-cpus: this machine has only {}",
                CpuSet::online()
            );
            config.reserved_cpu_millis = i64::try_from(cpus.0.len())? * 1000;
        }
        if self.cpu_manager_policy == "static" {
            config.static_cpus = Some(self.reserved_cpus.clone().unwrap_or_default());
            // One processor always stays shared, which the scheduler has to know.
            config.reserved_cpu_millis = config.reserved_cpu_millis.max(1);
        }
        let mut thresholds = self.eviction_hard.clone();
        for mut soft in self.eviction_soft.iter().copied() {
            let grace = self.eviction_soft_grace_period.iter().find(|(signal, _)| *signal == soft.signal);
            soft.grace = Some(
                grace
                    .with_context(|| {
                        format!(
                            "--eviction-soft takes --eviction-soft-grace-period {}=TIME",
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
            "--shutdown-grace-period-critical-pods is a part of --shutdown-grace-period, and cannot be longer"
        );
        config.shutdown = Shutdown::new(total, critical);
        Ok(())
    }
}
