//! Applies a variant to a history that other schedulers made.

use super::Variant;
use crate::pod_template::PodTemplate;
use crate::workload::{NodeEvent, Workload};
use serde_json::json;
use std::collections::BTreeSet;

const DEFAULT_PROFILE: &str = "default-scheduler";
/// The number of names that a note lists.
const MAX_NAMES: usize = 8;

impl Variant {
    /// Returns the variant that measures what really happened.
    #[must_use]
    pub fn observed() -> Self {
        Self { name: "observed".to_owned(), is_observed: true, ..Self::default() }
    }

    /// Decides which pods are scheduled, and returns notes about that. `nodes` and `profiles` are those of the variant.
    pub(crate) fn adapt(
        &self,
        workload: &mut Workload,
        nodes: &[NodeEvent],
        profiles: &BTreeSet<String>,
    ) -> Vec<String> {
        if !self.is_observed {
            return [assign_profile(workload, profiles), displace(workload, nodes)]
                .into_iter()
                .flatten()
                .collect();
        }

        for recorded in workload.jobs.iter_mut().filter_map(|job| job.recorded.as_mut()) {
            recorded.is_fixed = true;
        }
        Vec::new()
    }
}

/// Gives the default profile the pods of schedulers that have no profile.
fn assign_profile(workload: &mut Workload, profiles: &BTreeSet<String>) -> Option<String> {
    let profile = profiles.get(DEFAULT_PROFILE).or(profiles.first())?;
    let mut replaced = BTreeSet::new();
    for template in &mut workload.templates {
        let Ok(mut pod) = serde_json::from_str::<PodTemplate>(&template.pod) else { continue };
        let name = pod.spec.scheduler_name.as_deref();
        let Some(name) = name.filter(|name| !profiles.contains(*name)) else { continue };

        replaced.insert(name.to_owned());
        pod.spec.scheduler_name = Some(profile.clone());
        template.pod = json!(pod).to_string().into();
    }
    Some(format!("The profile {profile} also schedules the pods of {}.", list(&replaced)?))
}

/// Schedules and measures the pods that were running on removed nodes at the start.
fn displace(workload: &mut Workload, nodes: &[NodeEvent]) -> Option<String> {
    let mut removed: BTreeSet<String> = workload.nodes.iter().map(|event| event.name.clone()).collect();
    for event in nodes {
        removed.remove(&event.name);
    }

    let mut displaced = 0;
    for recorded in workload.jobs.iter_mut().filter_map(|job| job.recorded.as_mut()) {
        let has_lost_node = recorded.bound.as_ref().is_some_and(|(_, node)| removed.contains(node));
        if recorded.is_pinned && recorded.home.is_none() && has_lost_node {
            recorded.is_pinned = false;
            displaced += 1;
        }
    }
    Some(format!(
        "Removed nodes: {}. Pods that ran there at the start, and count as additional jobs: {displaced}.",
        list(&removed)?
    ))
}

fn list(names: &BTreeSet<String>) -> Option<String> {
    let shown = names.iter().take(MAX_NAMES).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1..=MAX_NAMES => Some(shown),
        count => Some(format!("{shown} and {} more", count - MAX_NAMES)),
    }
}
