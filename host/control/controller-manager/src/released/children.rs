//! Applies the children of a plan in order, so that a child can rely on the earlier ones.

use crate::desired::children::{Children, Desired, by_id, may_write};
use crate::desired::{AppliedChildren, Child, Subject, Writer};
use crate::plan::Failure;
use std::collections::{BTreeMap, HashSet};

/// A failure skips the later children of its namespace, and one that shows a stale decision skips all. The same namespaces
/// are removed from `obsolete`, because a child must stay until its replacement exists.
///
/// After a request with side effects, a Secret may have the only copy of a password that an endpoint has accepted or issued, so
/// only the failure of another Secret in its namespace skips it.
pub(super) async fn apply(
    writer: &mut Writer<'_>,
    subject: &Subject,
    desired: &[Desired],
    obsolete: &mut Vec<&Child>,
    applied: &mut AppliedChildren,
) -> Result<(), Failure> {
    if !may_write(writer, subject) {
        return Ok(());
    }

    let has_side_effects = writer.has_sent_changes;
    let existing = by_id(subject);
    let mut children = Children::new(writer, subject, applied);
    children.claim_names(desired).await;

    let mut failures = BTreeMap::new();
    let mut conflict = None;
    let mut with_failed_secret = HashSet::new();
    for child in desired {
        tokio::task::coop::consume_budget().await;
        let namespace = child.id.namespace.as_str();
        let is_secret = child.id.gvr.group_resource() == "secrets";
        let must_store = has_side_effects && is_secret && !with_failed_secret.contains(namespace);
        if !must_store && (conflict.is_some() || failures.contains_key(namespace)) {
            continue;
        }

        let Err(failure) = children.write(child, existing.get(&child.id).copied()).await else { continue };
        if is_secret {
            with_failed_secret.insert(namespace);
        }
        if !failure.is_conflict() {
            failures.entry(namespace).or_insert(failure);
            continue;
        }
        conflict = Some(failure);
        if is_secret {
            break;
        }
    }

    obsolete.retain(|child| conflict.is_none() && !failures.contains_key(child.object.namespace()));
    conflict.or_else(|| failures.into_values().next()).map_or(Ok(()), Err)
}
