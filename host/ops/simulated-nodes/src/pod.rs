//! Writes the status and Events of the pods on simulated nodes, and completes their graceful deletion.

mod container;
mod readiness;
mod references;
mod status;
#[cfg(test)]
mod tests;
mod view;

use crate::controller::{BY_ADDRESS, Context, Synced};
use crate::{addresses, events};
use jiff::Timestamp;
use orlop_apimachinery::Object;
use orlop_types::prelude::*;
use orlop_types::resources::PODS;
use references::Source;
pub(crate) use references::pending_references;
use status::Inputs;
use std::time::Duration;
use view::PodView;

/// Timers do not count the time in which the host is suspended, and a deleted pod's timer stays queued.
const MAX_DELAY: Duration = Duration::from_secs(60);

pub(crate) async fn sync(context: &Context, object: &Object) -> Synced {
    let pod = PodView::decode(object)?;
    let Some(host_ip) = context.working_node(&pod.spec.node_name) else { return Ok(None) };

    if pod.status.phase.is_finished() {
        if pod.metadata.deletion_grace_period_seconds.is_some_and(|seconds| seconds > 0) {
            context.delete(&PODS, object).await?;
        }
        return Ok(None);
    }

    let pod_ip = match pod.status.pod_ip.as_ref().and_then(|ip| addresses::PODS.read(ip)) {
        _ if pod.spec.host_network => host_ip,
        Some(address) => address,
        None => {
            context.pod_addresses.allocate(|address| !context.pods.by_index(BY_ADDRESS, address).is_empty())
        }
    };
    let lookup = |source, name: &str| match source {
        Source::ConfigMap => context.config_maps.get(object.namespace(), name),
        Source::Secret => context.secrets.get(object.namespace(), name),
    };
    let now = Timestamp::now().as_second();
    let ignores_missing_secrets = context.ignores_missing_secrets;
    let step =
        status::next(&Inputs { pod: &pod, host_ip, pod_ip, lookup: &lookup, ignores_missing_secrets, now });

    if step.status != pod.status {
        // The resourceVersion protects concurrent changes, and a new pod of the same name.
        let mut body = object.to_unmanaged_value();
        step.status.write_to(&mut body);
        context
            .api::<PodView>(object.namespace())
            .subresource("status")
            .replace(object.name(), &body)
            .await?;

        let starts_or_ends = pod.status.phase != step.status.phase;
        for event in step.events {
            // The routine Events of a large rollout must not displace warnings.
            if starts_or_ends && event.kind == "Normal" {
                context.events.record_once(|| events::about("Pod", object, event));
            } else {
                context.events.record(events::about("Pod", object, event));
            }
        }
    }

    let due = step.due.and_then(|due| Timestamp::from_second(due).ok());
    let delay = due.map(|due| Duration::try_from(Timestamp::now().duration_until(due)).unwrap_or_default());
    Ok(delay.map(|delay| delay.min(MAX_DELAY)))
}
