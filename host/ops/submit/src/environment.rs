//! The environment variables that are equal in all pods of a job. `launcher/environment.sh` sets the others.

use crate::options::Launch;
use crate::{Context, Plan};
use std::collections::BTreeMap;

const MASTER_PORT: &str = "29500";
const MPI_AGENT: &str = "/orlop/job/agent";
const MPI_HOSTFILE: &str = "/orlop/run/hostfile";

/// Open MPI 4 reads `OMPI_MCA_*`, and Open MPI 5 `PRTE_MCA_*`.
const OPEN_MPI: [(&str, &str); 12] = [
    // The `SLURM_*` variables would make it call `srun`.
    ("OMPI_MCA_ras", "^slurm"),
    ("OMPI_MCA_plm", "^slurm"),
    ("OMPI_MCA_ess", "^slurm"),
    ("PRTE_MCA_ras", "^slurm"),
    ("PRTE_MCA_plm", "^slurm"),
    ("PRTE_MCA_ess", "^slurm"),
    ("OMPI_MCA_plm_rsh_agent", MPI_AGENT),
    ("PRTE_MCA_plm_ssh_agent", MPI_AGENT),
    ("OMPI_MCA_orte_default_hostfile", MPI_HOSTFILE),
    ("PRTE_MCA_prte_default_hostfile", MPI_HOSTFILE),
    // A container sees all CPUs of its node, so every job would bind its ranks to the same ones.
    ("OMPI_MCA_hwloc_base_binding_policy", "none"),
    ("PRTE_MCA_hwloc_default_binding_policy", "none"),
];

/// Resolves the entries of `--export`. As in `sbatch`, a name that is not set has no effect.
pub(crate) fn exports(entries: &[String], context: &Context) -> BTreeMap<String, String> {
    let resolve = |entry: &String| match entry.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((entry.clone(), context.variables.get(entry)?.clone())),
    };
    entries.iter().filter(|entry| !is_keyword(entry)).filter_map(resolve).collect()
}

pub(crate) fn is_keyword(entry: &str) -> bool {
    matches!(&*entry.to_ascii_uppercase(), "" | "ALL" | "NONE" | "NIL")
}

#[derive(Default)]
struct Variables(BTreeMap<String, String>);

impl Variables {
    fn set(&mut self, name: &str, value: impl ToString) {
        self.0.insert(name.to_owned(), value.to_string());
    }

    fn set_some(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(name, value);
        }
    }
}

pub(crate) fn variables(plan: &Plan) -> BTreeMap<String, String> {
    let allocation = plan.allocation;
    let cpus_per_task = (allocation.cpus_per_node / u64::from(allocation.tasks_per_node)).max(1);
    let mut variables = slurm_variables(plan, cpus_per_task);

    variables.set("ORLOP_JOB", &plan.name);
    variables.set("MASTER_PORT", MASTER_PORT);
    let is_per_node = plan.options.launch == Some(Launch::PerNode);
    variables.set("WORLD_SIZE", if is_per_node { allocation.nodes } else { allocation.tasks });

    // `torchrun` takes the defaults of its flags from these.
    let processes = if allocation.gpus_per_node > 0 {
        allocation.gpus_per_node
    } else {
        allocation.tasks_per_node.into()
    };
    variables.set("PET_NNODES", allocation.nodes);
    variables.set("PET_NPROC_PER_NODE", processes);
    variables.set("PET_MASTER_PORT", MASTER_PORT);

    // Libraries would otherwise start a thread for each CPU of the node.
    variables.set("OMP_NUM_THREADS", cpus_per_task);
    for (name, value) in OPEN_MPI {
        variables.set(name, value);
    }

    // Everyone who can read the Job sees these.
    if plan.environment_file.is_none() {
        variables.0.extend(plan.exports.clone());
    }
    variables.0
}

fn slurm_variables(plan: &Plan, cpus_per_task: u64) -> Variables {
    let Plan { options, allocation, .. } = plan;
    let mut variables = Variables::default();

    variables.set_some("SLURM_JOB_NAME", options.job.job_name.as_ref());
    variables.set("SLURM_JOB_PARTITION", &plan.queue.name);
    variables
        .set_some("SLURM_SUBMIT_DIR", plan.context.home.as_ref().map(|_| plan.context.directory.display()));
    variables.set("SLURM_TASKS_PER_NODE", allocation.tasks_of_nodes());
    variables.set("SLURM_JOB_NUM_NODES", allocation.nodes);
    variables.set("SLURM_NNODES", allocation.nodes);
    variables.set("SLURM_CPUS_PER_TASK", cpus_per_task);
    variables.set("SLURM_CPUS_ON_NODE", allocation.cpus_per_node);
    variables.set("SLURM_JOB_CPUS_PER_NODE", allocation.cpus_per_node);
    variables.set_some("SLURM_MEM_PER_NODE", options.job.mem.and(allocation.mebibytes_per_node));
    variables.set_some("SLURM_MEM_PER_CPU", options.job.mem_per_cpu);

    if allocation.gpus_per_node > 0 {
        variables.set("SLURM_GPUS", allocation.gpus_per_node * u64::from(allocation.nodes));
        variables.set("SLURM_GPUS_ON_NODE", allocation.gpus_per_node);
        variables.set("SLURM_GPUS_PER_NODE", allocation.gpus_per_node);
        variables.set_some("SLURM_GPUS_PER_TASK", options.job.gpus_per_task.as_ref().map(|gpus| gpus.count));
    }

    // Only on request: if SLURM_NTASKS is set, PyTorch Lightning starts no processes of its own.
    if options.ntasks.or(options.ntasks_per_node).is_some() {
        variables.set("SLURM_NTASKS", allocation.tasks);
        variables.set("SLURM_NPROCS", allocation.tasks);
        variables.set("SLURM_NTASKS_PER_NODE", allocation.tasks_per_node);
    }

    if let Some(array) = &options.array {
        variables.set("SLURM_ARRAY_JOB_ID", plan.context.id);
        variables.set("SLURM_ARRAY_TASK_COUNT", array.count());
        variables.set_some("SLURM_ARRAY_TASK_MIN", array.ranges.first().map(|range| range.first));
        variables.set_some("SLURM_ARRAY_TASK_MAX", array.ranges.last().map(|range| range.last));
        variables.set("SLURM_ARRAY_TASK_STEP", if let [only] = array.ranges[..] { only.step } else { 1 });
    }
    variables
}
