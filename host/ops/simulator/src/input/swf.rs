//! The Standard Workload Format of the Parallel Workloads Archive: 18 numbers for each job, and -1 for unknown ones.

use super::InputError;
use super::batch::{self, BatchJob, MAX_CPUS};
use crate::span::from_seconds;
use crate::workload::{NodeEvent, Workload, amounts, node};

const FIELDS: [&str; 18] = [
    "job number",
    "submit time",
    "wait time",
    "run time",
    "allocated processors",
    "CPU time",
    "used memory",
    "requested processors",
    "requested time",
    "requested memory",
    "status",
    "user",
    "group",
    "executable",
    "queue",
    "partition",
    "preceding job",
    "think time",
];

/// The lines that are not comments, with their numbers.
fn records(text: &str) -> impl Iterator<Item = (u64, &str)> {
    let lines = (1..).zip(text.lines().map(|line| line.split([';', '#']).next().unwrap_or_default().trim()));
    lines.filter(|(_, line)| !line.is_empty())
}

pub(super) fn is_swf(text: &str) -> bool {
    let is_numbers = |line: &str| {
        line.split_whitespace().take(4).filter(|field| field.parse::<f64>().is_ok()).count() == 4
    };
    text.trim_start().starts_with(';') || records(text).next().is_some_and(|(_, line)| is_numbers(line))
}

/// Returns a number from the comments, such as `; MaxProcs: 100`.
fn header(text: &str, name: &str) -> Option<i64> {
    let comments = text.lines().filter_map(|line| line.trim_start().strip_prefix(';')?.split_once(':'));
    let (_, value) = comments.into_iter().find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    value.split_whitespace().next()?.parse().ok().filter(|count| (1..=MAX_CPUS).contains(count))
}

/// Without `nodes`, the machine is one node with all processors, because a job can use any of them.
pub(super) fn parse(text: &str, nodes: Option<Vec<NodeEvent>>) -> Result<Workload, InputError> {
    let nodes = match (nodes, header(text, "MaxProcs").or_else(|| header(text, "MaxNodes"))) {
        (Some(nodes), _) => nodes,
        (None, Some(processors)) => {
            let mut allocatable = amounts(processors * 1000, 0, 0);
            allocatable.insert("pods".to_owned(), processors);
            vec![NodeEvent { at: 0, name: "machine".to_owned(), node: Some(node("machine", &allocatable)) }]
        }
        (None, None) => {
            return Err(InputError::new(
                "the size of the machine is unknown; add the line `; MaxProcs: N`, or set --nodes",
            ));
        }
    };
    let is_one_node = nodes.len() == 1;
    let node_cpus = (super::nodes::largest(&nodes, "cpu") / 1000).max(1);
    let (mut jobs, mut unusable, mut partial) = (Vec::new(), 0, 0);
    for (line, record) in records(text) {
        let [id, submit, _, run, allocated, _, _, requested, limit, memory, status, user, ..] =
            numbers(line, record)?;
        // Statuses 2 to 4 are the parts of a preempted job, which also has a line for all of them.
        if (2.0..=4.0).contains(&status) {
            partial += 1;
            continue;
        }
        let cpus = whole(if requested > 0.0 { requested } else { allocated });
        if run < 0.0 || submit < 0.0 || cpus < 1 {
            unusable += 1;
            continue;
        }
        let times = from_seconds(submit).zip(from_seconds(run)).filter(|_| cpus <= MAX_CPUS);
        let (submitted, run_time) = times.ok_or_else(|| {
            InputError::at(line, "the submit time, run time or number of processors is out of range")
        })?;
        let owner = if user < 0.0 { String::new() } else { format!("user-{user}") };
        jobs.push(BatchJob {
            line,
            id: id.to_string(),
            user: owner.clone(),
            owner,
            account: None,
            time_limit: from_seconds(limit),
            submitted: submitted.cast_signed(),
            run_time,
            nodes: if is_one_node { 1 } else { (cpus + node_cpus - 1) / node_cpus },
            cpus,
            memory: whole(memory.max(0.0) * 1024.0).saturating_mul(cpus),
            gpus: 0,
        });
    }
    let mut workload = batch::workload(jobs, nodes)?;
    workload
        .note_count(unusable, "Jobs that are skipped because their submit time, run time or size is unknown");
    workload.note_count(partial, "Records that are skipped because they are parts of a preempted job");
    Ok(workload)
}

fn numbers(line: u64, record: &str) -> Result<[f64; 18], InputError> {
    let count = record.split_whitespace().count();
    if count != FIELDS.len() {
        return Err(InputError::at(
            line,
            format!("expected 18 numbers separated by spaces, and found {count}"),
        ));
    }
    let mut numbers = [0.0; 18];
    for ((number, text), name) in numbers.iter_mut().zip(record.split_whitespace()).zip(FIELDS) {
        let parsed = text.parse().ok().filter(|number: &f64| number.is_finite());
        let shown = || text.chars().take(40).collect::<String>();
        *number = parsed
            .ok_or_else(|| InputError::at(line, format!("the {name} is {:?}; expected a number", shown())))?;
    }
    Ok(numbers)
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates, and callers check the range")]
fn whole(number: f64) -> i64 {
    number.ceil() as i64
}
