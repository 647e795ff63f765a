//! The lines of `scontrol show job` that are known at submission. `commands/queries.sh` adds those that change.
//!
//! Scripts parse these lines to find their own command line and resources, so each option appears as it does in Slurm.

use crate::Plan;
use crate::hostlist::Hostlist;
use crate::values::Gpus;

const NULL: &str = "(null)";

pub(crate) fn lines(plan: &Plan) -> String {
    let Plan { options, allocation, .. } = plan;
    let job = &options.job;
    let names = |list: &Option<Hostlist>| match list {
        Some(Hostlist(names)) if !names.is_empty() => {
            Vec::from_iter(names.iter().map(String::as_str)).join(",")
        }
        _ => NULL.to_owned(),
    };

    let cpus = allocation.cpus_per_node.saturating_mul(allocation.nodes.into());
    let cpus_per_task = job.cpus_per_task.unwrap_or(1);
    let min_cpus = u64::from(cpus_per_task) * u64::from(options.ntasks_per_node.unwrap_or(1));
    let memory = match job.mem_per_cpu {
        Some(mebibytes) => format!("MinMemoryCPU={}", size(mebibytes)),
        None => format!("MinMemoryNode={}", size(job.mem.unwrap_or(0))),
    };

    let lines = [
        format!("Nice=0 Account={} QOS={NULL}", options.site.account.as_deref().unwrap_or(NULL)),
        format!("ReqNodeList={} ExcNodeList={}", names(&job.nodelist), names(&job.exclude)),
        format!(
            "NumNodes={} NumCPUs={cpus} NumTasks={} CPUs/Task={cpus_per_task}",
            allocation.nodes, allocation.tasks
        ),
        format!("TRES={}", totals(plan, cpus)),
        format!("MinCPUsNode={min_cpus} {memory} MinTmpDiskNode=0"),
        format!("Features={}", job.constraint.as_ref().map_or(NULL, |constraint| &constraint.text)),
        format!("OverSubscribe={}", if job.exclusive { "NO" } else { "OK" }),
        format!("Command={}", command(plan)),
    ];
    let gpus = |name: &str, gpus: Option<&Gpus>| gpus.map(|gpus| format!("{name}=gres:gpu:{gpus}"));
    let optional = [
        options.site.comment.as_ref().map(|comment| format!("Comment={comment}")),
        gpus("TresPerJob", job.gpus.as_ref()),
        gpus("TresPerNode", job.gres.as_ref().or(job.gpus_per_node.as_ref())),
        gpus("TresPerTask", job.gpus_per_task.as_ref()),
    ];
    lines.into_iter().chain(optional.into_iter().flatten()).map(|line| format!("   {line}\n")).collect()
}

fn command(plan: &Plan) -> String {
    let Some(path) = plan.script.as_ref().and_then(|script| script.path.as_ref()) else {
        return NULL.to_owned();
    };
    [&[path.display().to_string()], &plan.arguments[..]].concat().join(" ")
}

fn totals(plan: &Plan, cpus: u64) -> String {
    let allocation = plan.allocation;
    let nodes = u64::from(allocation.nodes);

    let memory =
        allocation.mebibytes_per_node.map(|each| format!(",mem={}", size(each.saturating_mul(nodes))));
    let gpus = (allocation.gpus_per_node > 0)
        .then(|| format!(",gres/gpu={}", allocation.gpus_per_node.saturating_mul(nodes)));
    format!(
        "cpu={cpus}{},node={nodes},billing={cpus}{}",
        memory.unwrap_or_default(),
        gpus.unwrap_or_default()
    )
}

fn size(mebibytes: u64) -> String {
    match mebibytes {
        0 => "0".to_owned(),
        _ if mebibytes.is_multiple_of(1024) => format!("{}G", mebibytes / 1024),
        _ => format!("{mebibytes}M"),
    }
}
