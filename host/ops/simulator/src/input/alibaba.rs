//! The pod list and the node list of Alibaba's GPU trace of 2023 (`openb_*.csv`).

use super::InputError;
use super::batch::dns_label;
use super::table::{Column, Row, Table};
use crate::span::{MAX_TIME, Millis, SECOND};
use crate::workload::{End, Job, NodeEvent, Workload, amounts, node, pod};
use serde_json::json;

/// The label under which NVIDIA's feature discovery publishes the model of a node's GPUs.
const MODEL_LABEL: &str = "nvidia.com/gpu.product";
const MAX_AMOUNT: i64 = 1_000_000_000;
const MAX_GPUS: i64 = 1024;

pub(super) fn nodes(text: &str) -> Result<Vec<NodeEvent>, InputError> {
    let table = Table::new(text, &["cpu_milli"])?;
    let column = |name| table.required(&[name], "; a node list has sn, cpu_milli, memory_mib, gpu and model");
    let (name, cpu, memory, gpus) =
        (column("sn")?, column("cpu_milli")?, column("memory_mib")?, column("gpu")?);
    let model = table.optional(&["model"]);
    let mut nodes = Vec::new();
    table.each(|row| {
        if row.text(name).is_empty() {
            return Err(row.error(name, "the name of a node"));
        }
        let name = dns_label(row.text(name));
        let (cpu, memory) = (row.count(cpu, MAX_AMOUNT)?, row.count(memory, MAX_AMOUNT)? << 20);
        let mut allocatable = amounts(cpu, memory, row.count(gpus, MAX_GPUS)?);
        // The trace has no limit on the pods of a node.
        allocatable.insert("pods".to_owned(), 10_000);
        let mut node = node(&name, &allocatable);
        if let Some(model) = model.map(|model| row.text(model)).filter(|model| !model.is_empty()) {
            node.labels_mut().insert(MODEL_LABEL.to_owned(), dns_label(model));
        }
        nodes.push(NodeEvent { at: 0, name, node: Some(node) });
        Ok(())
    })?;
    Ok(nodes)
}

/// With `without_times`, the columns of times are not read, and some lists do not have them.
pub(super) fn parse(
    text: &str,
    nodes: Option<Vec<NodeEvent>>,
    without_times: bool,
) -> Result<Workload, InputError> {
    let table = Table::new(text, &["cpu_milli"])?;
    let column =
        |name| table.required(&[name], "; a pod list has name, cpu_milli, memory_mib, num_gpu and gpu_milli");
    let (name, cpu, memory) = (column("name")?, column("cpu_milli")?, column("memory_mib")?);
    let (gpus, share) = (column("num_gpu")?, column("gpu_milli")?);
    let (models, qos) = (table.optional(&["gpu_spec"]), table.optional(&["qos"]));
    let time = |name| table.required(&[name], "; without times, the list can only be used with --fill");
    let times = if without_times { None } else { Some((time("creation_time")?, time("deletion_time")?)) };
    let scheduled = table.optional(&["scheduled_time"]);

    let mut workload = Workload::default();
    table.each(|row| {
        let (mut whole, mut fraction) = (row.count(gpus, MAX_GPUS)?, row.count(share, 1000)?);
        match (whole, fraction) {
            (1, 1..1000) => whole = 0,
            (0, 0) | (1.., 1000) => fraction = 0,
            _ => return Err(row.error(share, "0 without GPUs, 1 to 1000 for one GPU, and 1000 for several")),
        }
        let requests = amounts(row.count(cpu, MAX_AMOUNT)?, row.count(memory, MAX_AMOUNT)? << 20, whole);
        let namespace = dns_label(qos.map_or("", |qos| row.text(qos)));
        let mut pod = pod(&namespace, &requests, u16::try_from(fraction).unwrap_or(0));
        if let Some(models) = models.map(|models| row.text(models)).filter(|models| !models.is_empty()) {
            let values: Vec<String> = models.split('|').map(dns_label).collect();
            let terms =
                json!([{ "matchExpressions": [{ "key": MODEL_LABEL, "operator": "In", "values": values }] }]);
            let required =
                json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } });
            pod.spec.affinity = Some(json!({ "nodeAffinity": required }));
        }
        let (arrival, end) = times.map_or(Ok((0, End::Never)), |times| life(row, times, scheduled))?;
        let name = dns_label(row.text(name)).into();
        let template = workload.template(&pod, None)?;
        let user = workload.templates.get(template).map_or("", |template| &template.namespace);
        let submission = Some(crate::queues::submission(None, user, None));
        workload.jobs.push(Job {
            name,
            template,
            pods: 1,
            arrival,
            end,
            recorded: None,
            submission,
            is_queued: false,
        });
        Ok(())
    })?;
    workload.nodes = nodes
        .ok_or_else(|| InputError::new("the pod list has no nodes; set --nodes to the trace's node list"))?;
    workload.sort();
    Ok(workload)
}

/// Returns when a pod arrives and ends. One that was never scheduled is deleted at its recorded time.
fn life(
    row: &Row<'_>,
    (creation, deletion): (Column, Column),
    scheduled: Option<Column>,
) -> Result<(Millis, End), InputError> {
    let time = |column| {
        Ok::<_, InputError>(row.count(column, (MAX_TIME / SECOND).cast_signed())?.cast_unsigned() * SECOND)
    };
    let optional = |column| if row.text(column).is_empty() { Ok(None) } else { time(column).map(Some) };
    let arrival = time(creation)?;
    let started = scheduled.map_or(Ok(Some(arrival)), optional)?;
    let end = match (optional(deletion)?, started) {
        (None, _) => End::Never,
        (Some(deleted), started) if deleted < started.unwrap_or(arrival) => {
            return Err(row.error(deletion, "a time after creation_time and scheduled_time"));
        }
        (Some(deleted), Some(started)) => End::After(deleted - started),
        (Some(deleted), None) => End::At(deleted),
    };
    Ok((arrival, end))
}
