//! The environment variables that are equal in all pods of a job. `launcher/environment.sh` sets the others.
//!
//! Programs change their behaviour when they find a variable such as `WORLD_SIZE`. So a job has only the variables that
//! Slurm would set for the same options, those that start with `ORLOP_`, and those of a `--launch` mode.

use crate::allocation::repeated;
use crate::options::Launch;
use crate::{Context, Plan};
use std::collections::BTreeMap;

const MASTER_PORT: &str = "29500";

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
    let mut variables = Variables::default();
    variables.set("ORLOP_JOB", &plan.name);
    describe_job(plan, &mut variables);
    describe_allocation(plan, &mut variables);
    repeat_options(plan, &mut variables);
    if let Some(launch) = plan.options.launch {
        describe_launch(plan, launch, &mut variables);
    }

    // Everyone who can read the Job sees these.
    if plan.environment_file.is_none() {
        variables.0.extend(plan.exports.clone());
    }
    variables.0
}

fn describe_launch(plan: &Plan, launch: Launch, variables: &mut Variables) {
    let allocation = plan.allocation;
    variables.set("ORLOP_LAUNCH", launch.name());
    variables.set("MASTER_PORT", MASTER_PORT);
    variables
        .set("OMP_NUM_THREADS", (allocation.cpus_per_node / u64::from(allocation.tasks_per_node)).max(1));

    // A single copy has no RANK, and would take only a part of its data.
    match launch {
        Launch::Once => {}
        Launch::PerNode => variables.set("WORLD_SIZE", allocation.nodes),
        Launch::PerTask => variables.set("WORLD_SIZE", allocation.tasks),
    }

    // `torchrun` takes the defaults of its flags from these.
    let processes = if allocation.gpus_per_node > 0 {
        allocation.gpus_per_node
    } else {
        allocation.tasks_per_node.into()
    };
    variables.set("PET_NNODES", allocation.nodes);
    variables.set("PET_NPROC_PER_NODE", processes);
    variables.set("PET_MASTER_PORT", MASTER_PORT);
}

fn describe_allocation(plan: &Plan, variables: &mut Variables) {
    let allocation = plan.allocation;
    variables.set("SLURM_JOB_NUM_NODES", allocation.nodes);
    variables.set("SLURM_NNODES", allocation.nodes);
    variables.set("SLURM_TASKS_PER_NODE", allocation.tasks_of_nodes(&plan.options));
    variables.set("SLURM_CPUS_ON_NODE", allocation.cpus_per_node);
    variables.set("SLURM_JOB_CPUS_PER_NODE", repeated(allocation.cpus_per_node, allocation.nodes));
    variables.set_some("SLURM_GPUS_ON_NODE", Some(allocation.gpus_per_node).filter(|gpus| *gpus > 0));

    // If SLURM_NTASKS is set, PyTorch Lightning starts no processes of its own.
    if allocation.has_task_count {
        variables.set("SLURM_NTASKS", allocation.tasks);
        variables.set("SLURM_NPROCS", allocation.tasks);
    }
}

/// Slurm sets each of these only if the job has the option.
fn repeat_options(plan: &Plan, variables: &mut Variables) {
    let options = &plan.options;
    let job = &options.job;

    variables.set_some("SLURM_NTASKS_PER_NODE", options.ntasks_per_node);
    variables.set_some("SLURM_CPUS_PER_TASK", job.cpus_per_task);
    variables.set_some("SLURM_CPUS_PER_GPU", job.cpus_per_gpu);
    variables.set_some("SLURM_MEM_PER_NODE", job.mem.filter(|size| *size > 0));
    variables.set_some("SLURM_MEM_PER_CPU", job.mem_per_cpu);
    variables.set_some("SLURM_MEM_PER_GPU", job.mem_per_gpu);
    variables.set_some("SLURM_GPUS", job.gpus.as_ref());
    variables.set_some("SLURM_GPUS_PER_NODE", job.gpus_per_node.as_ref());
    variables.set_some("SLURM_GPUS_PER_TASK", job.gpus_per_task.as_ref());
    variables.set_some("SLURM_JOB_ACCOUNT", options.site.account.as_ref());

    // This is the default of `srun --export`. The values can be secrets, and the script has them anyway.
    if !plan.exports_all() {
        let names = job.export.iter().filter_map(|entry| entry.split('=').next());
        variables.set("SLURM_EXPORT_ENV", names.collect::<Vec<_>>().join(","));
    }
}

fn describe_job(plan: &Plan, variables: &mut Variables) {
    let Plan { options, context, .. } = plan;

    variables.set_some("ENVIRONMENT", plan.script.as_ref().map(|_| "BATCH"));
    variables.set("SLURM_CLUSTER_NAME", "orlop");
    variables.set_some("SLURM_JOB_NAME", options.job.job_name.as_ref());
    variables.set("SLURM_JOB_PARTITION", &plan.queue.name);
    variables.set("SLURM_PRIO_PROCESS", 0);
    variables.set("SLURM_SUBMIT_HOST", &context.host);
    variables.set_some("SLURM_SUBMIT_DIR", context.home.as_ref().map(|_| context.directory.display()));

    if let Some(array) = &options.array {
        variables.set("SLURM_ARRAY_JOB_ID", plan.context.id);
        variables.set("SLURM_ARRAY_TASK_COUNT", array.count());
        variables.set_some("SLURM_ARRAY_TASK_MIN", array.ranges.first().map(|range| range.first));
        variables.set_some("SLURM_ARRAY_TASK_MAX", array.ranges.last().map(|range| range.last));
        variables.set("SLURM_ARRAY_TASK_STEP", array.step);
    }
}
