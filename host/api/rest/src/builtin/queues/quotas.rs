//! Keeps gangs without Jobs from each taking a part of one ResourceQuota. The scheduler cannot resolve that deadlock,
//! because nothing would replace the pods that it deleted.
//!
//! The check assumes that a gang's missing pods are as large as the new one, and does not see concurrent requests.

use super::QueueAdmission;
use super::owners::Reference;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Selector, Status, resources};
use orlop_batch::{JOB_LABEL, Submission};
use orlop_cacher::cache::{Cacher, Entry, Filter, Scope};
use orlop_registry::quota::{self, Footprint};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

fn list(cacher: Option<&Cacher>, namespace: &str) -> Vec<Arc<Entry>> {
    let filter = Filter {
        scope: Scope::Namespace(namespace.into()),
        labels: Selector::everything(),
        fields: Default::default(),
    };
    cacher.map_or_else(Vec::new, |all| all.list(&filter, "", 0).entries)
}

/// Returns how many more such pods a quota allows, or `None` if it does not limit them.
fn capacity(quota: &Value, pod: Footprint) -> Option<usize> {
    let hard = resources::list(quota["status"].get("hard"));
    let used = resources::list(quota["status"].get("used"));
    let needed = resources::list(Some(&quota::count(quota, std::iter::once(pod))));

    let counts = needed.iter().filter_map(|(name, amount)| {
        let free = hard.get(name)?.milli_value().saturating_sub(used.get(name)?.milli_value());
        usize::try_from(free.max(0).checked_div(amount.milli_value())?).ok()
    });
    counts.min()
}

/// Returns the number of pods that each gang without Jobs lacks, by QueuedJob. It is 0 once a gang has started.
fn missing_pods(pods: &[Arc<Entry>]) -> Result<BTreeMap<&str, usize>, Status> {
    let mut gangs: BTreeMap<&str, Vec<&Object>> = BTreeMap::new();
    for entry in pods {
        let pod: &Object = entry.object();
        let is_of_job = pod.controller_ref().is_some_and(|owner| &*owner.kind == "Job");
        if let Some(job) = pod.label(JOB_LABEL).filter(|_| !is_of_job && !pod.is_being_deleted()) {
            gangs.entry(job).or_default().push(pod);
        }
    }

    let mut missing = BTreeMap::new();
    for (job, members) in gangs {
        let Some(first) = members.first() else { continue };
        let stamp = Submission::of(first).map_err(|error| {
            Status::internal(format!("cannot read the queue of pod {}: {error}", first.name()))
        })?;
        let size = stamp.map_or(0, |(_, submission)| submission.gang_size as usize);

        let has_started = members.iter().any(|pod| pod.written("spec.nodeName").is_some());
        missing.insert(job, if has_started { 0 } else { size.saturating_sub(members.len()) });
    }
    Ok(missing)
}

impl QueueAdmission {
    /// Rejects a new pod if the rest of its gang does not fit in a quota, and another gang is incomplete.
    pub(super) fn check_gang_quota(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        pod: &Value,
        job: &str,
        submission: &Submission,
    ) -> Result<(), Status> {
        let size = submission.gang_size as usize;
        if size <= 1 || Reference::of(pod).is_some_and(|owner| owner.kind == "Job") {
            return Ok(());
        }

        let quotas = list(self.quotas.as_deref(), target.namespace);
        let capacities = quotas.iter().filter_map(|entry| {
            let footprint = Footprint::of(&target.row.gvr, pod, cx.now);
            Some((capacity(&entry.object().to_value(), footprint)?, entry.object().name()))
        });
        // A full quota rejects the pod with its own message.
        let Some((free, quota)) = capacities.min().filter(|(free, _)| (1..size).contains(free)) else {
            return Ok(());
        };

        let pods = list(self.pods.as_deref(), target.namespace);
        let missing = missing_pods(&pods)?;
        let needed = missing.get(job).copied().unwrap_or(size);

        // The gang that lacks the fewest pods is never rejected, so this check cannot cause a deadlock itself.
        let incomplete = missing.into_iter().filter(|(_, count)| *count > 0);
        let Some((first, _)) = incomplete.min_by_key(|(_, count)| *count) else { return Ok(()) };
        if needed <= free || first == job {
            return Ok(());
        }

        let reason = format!(
            "its gang needs {needed} more pods, but the ResourceQuota {quota:?} allows only {free}, and the QueuedJob {first:?} also lacks pods; complete or cancel that job, and try again"
        );
        Err(Status::forbidden(&target.row.gvr, target.name, &reason))
    }
}
