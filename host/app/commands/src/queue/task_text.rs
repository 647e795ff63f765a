//! Formats the tasks of an array.

use super::cell;
use crate::terminal::{self, Block};
use orlop_queue_admin::tasks::{self, Task};

pub(super) fn describe(task: &Task, namespace: &str) -> Block {
    let logs = task.pod.as_ref().map(|pod| format!("kubectl logs -n {namespace} {pod}"));
    let facts = [
        ("Node:", task.node.clone()),
        ("Exit code:", task.exit_code.map(|code| code.to_string())),
        ("Reason:", task.reason.clone()),
        ("Output:", logs.filter(|_| task.node.is_some())),
    ];

    let facts = facts.into_iter().filter_map(|(name, value)| Some(format!("{name:<12}{}", value?)));
    let lines = std::iter::once(format!("Task {}: {:?}", task.id, task.state)).chain(facts);
    lines.map(|line| terminal::printable(&line)).collect()
}

pub(super) fn table(tasks: &[Task]) -> Block {
    let row = |task: &Task| {
        let state = format!("{:?}", task.state);
        vec![
            task.id.clone(),
            state,
            cell(task.exit_code),
            cell(task.node.as_ref()),
            cell(task.reason.as_ref()),
        ]
    };
    terminal::table(&["TASK", "STATE", "EXIT CODE", "NODE", "REASON"], tasks.iter().map(row).collect())
}

/// Returns a line for each state, with the IDs in the syntax of `--array`.
pub(super) fn summary(tasks: &[Task]) -> Block {
    tasks::by_state(tasks).into_iter().map(|(state, ids)| format!("{state:?} tasks: {ids}")).collect()
}
