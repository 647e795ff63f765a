//! Turns the report on devices into findings.

use crate::Report;
use crate::pods::Pods;
use crate::read::readable;
use crate::views::PodHealth;
use orlop_apimachinery::Object;
use orlop_client::HttpsClient;
use orlop_device_report::{Problem, Snapshot};
use orlop_types::prelude::*;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Checks the devices, and passes `users`, the pods that use any, to `pods`. `is_complete` tells whether those are all.
pub(crate) async fn examine(
    client: &HttpsClient,
    users: &[Arc<Object>],
    is_complete: bool,
    pods: &mut Pods<'_>,
    report: &mut Report,
) {
    let devices = match Snapshot::with_pods(client, is_complete.then(|| users.to_vec())).await {
        Ok(snapshot) => {
            let devices = orlop_device_report::Report::of_cluster(&snapshot);
            match devices.hidden.join(", ").as_str() {
                "" => report.mark_examined("devices"),
                hidden => report.not_examined.push(format!("devices, because you cannot list {hidden}")),
            }
            devices
        }
        Err(error) => {
            report.not_examined.push(format!("devices: {error}"));
            orlop_device_report::Report::default()
        }
    };
    // A driver often fails on all its nodes at once.
    let mut by_kind = BTreeMap::new();
    for problem in &devices.problems {
        by_kind.entry(problem.kind).or_insert((problem, 0)).1 += 1;
    }
    for (Problem { code, subject, cause, remedy, .. }, count) in by_kind.into_values() {
        let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        report.warning(code, &format!("{subject}{more}"), cause, remedy);
    }
    let problems: HashMap<_, _> = devices
        .pods
        .iter()
        .filter_map(|pod| Some(((&*pod.namespace, &*pod.name), pod.problem.as_ref()?)))
        .collect();
    for user in users {
        if let Some(pod) = readable(PodHealth::decode(user), report) {
            pods.observe(&pod, problems.get(&(user.namespace(), user.name())).copied());
        }
    }
}
