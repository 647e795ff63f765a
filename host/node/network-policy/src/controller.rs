//! Keeps the rules as the policies want them.

use crate::isolation::{Isolation, Shared};
use crate::ruleset;
use crate::state::Needed;
use crate::watches::Watches;
use orlop_apimachinery::ErrorChain;
use orlop_client::ApiClient;
use orlop_netfilter::{Family, NetfilterError, OwnedRules};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// How long a change waits for others that come with it.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// How often to look whether somebody else has removed rules.
const CHECK: Duration = Duration::from_secs(5);

/// Longest pause between two tries to write the rules.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Enforces the NetworkPolicies for the pods of one node.
pub struct PolicyController {
    client: Arc<dyn ApiClient>,
    node: Arc<str>,
    shared: Arc<Shared>,
}

/// What is known of the packet filter.
struct Applied {
    rules: OwnedRules,
    /// Whether all that was written so far is there.
    is_known: bool,
    /// Whether anything of ours is, or may be.
    is_used: bool,
}

impl PolicyController {
    /// A controller for the node `node`, which hears of its pods through `isolation`. It does nothing before
    /// [`PolicyController::run`].
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, node: &str, isolation: &Isolation) -> Self {
        Self { client, node: node.into(), shared: isolation.0.clone() }
    }

    /// Keeps the rules current until `cancel`, then returns; the rules stay.
    pub async fn run(self, cancel: CancellationToken) {
        // The watches live and die with this call.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let mut watches = Watches::new(self.client, self.node, self.shared.clone(), cancel.clone());
        tokio::select! {
            () = cancel.cancelled() => {}
            () = work(&self.shared, &mut watches) => {}
        }
        watches.end().await;
    }

    /// Removes all rules of policies. Twice changes nothing.
    ///
    /// # Errors
    /// [`NetfilterError`]; retryable. Where iptables is not installed there is nothing to remove.
    pub async fn cleanup() -> Result<(), NetfilterError> {
        // A kernel may have no IPv6.
        let _ = ruleset::clean_up(Family::V6).await;
        match ruleset::clean_up(Family::V4).await {
            Err(NetfilterError::Missing { .. }) => Ok(()),
            other => other,
        }
    }
}

async fn work(shared: &Shared, watches: &mut Watches) {
    // Rules of an earlier process stay until all policies are known.
    if !watches.policies().await {
        return;
    }
    let family = shared.state.lock().rules.spelling.family();
    let mut applied = Applied { rules: ruleset::owned(family), is_known: false, is_used: true };
    let mut failures = 0u32;
    // Outside the loop, so that a stream of changes cannot postpone the check.
    let mut check = tokio::time::interval_at(Instant::now() + CHECK, CHECK);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let started = Instant::now();
        match sync(shared, watches, &mut applied).await {
            Ok(()) => {
                failures = 0;
                // A storm of changes gets half of the time at most.
                tokio::time::sleep(started.elapsed().min(Duration::from_secs(1))).await;
            }
            Err(error) => {
                tracing::error!(error = %ErrorChain(&error), "the rules of network policies could not be applied, trying again");
                applied.is_known = false;
                let pause = Duration::from_millis(200).saturating_mul(1 << failures.min(8)).min(MAX_PAUSE);
                failures = failures.saturating_add(1);
                tokio::time::sleep(pause).await;
                continue;
            }
        }
        loop {
            tokio::select! {
                () = shared.changed.notified() => {
                    tokio::time::sleep(DEBOUNCE).await;
                    break;
                }
                _ = check.tick(), if applied.is_used => {
                    match applied.rules.intact().await {
                        Ok(true) => {}
                        Ok(false) => {
                            tracing::warn!("somebody else removed rules of network policies, writing all of them again");
                            applied.is_known = false;
                            break;
                        }
                        Err(error) => {
                            tracing::warn!(error = %ErrorChain(&error), "cannot see whether the rules of network policies are there");
                        }
                    }
                }
            }
        }
    }
}

/// Writes what differs.
async fn sync(shared: &Shared, watches: &mut Watches, applied: &mut Applied) -> Result<(), NetfilterError> {
    let present = match (applied.is_known, applied.is_used) {
        (false, true) => ruleset::chains(&applied.rules).await?,
        _ => BTreeSet::new(),
    };
    if shared.state.lock().has_policies() && !watches.surroundings().await {
        tracing::warn!(
            "masters do not say which pods this node has; network policies hold for those that are known"
        );
    }
    let (text, revision) = loop {
        let needed = {
            let mut state = shared.state.lock();
            state.settle();
            state.needed()
        };
        // A rule that asks for pods must not stand before they are known: it would let nobody in.
        if !watches.pods(&needed).await {
            tracing::warn!("not all pods are known that network policies speak of; these are kept out");
        }
        if let Some(done) = difference(shared, &needed, applied, &present) {
            break done;
        }
    };
    if applied.is_known {
        if !text.is_empty() {
            applied.rules.update(&text).await?;
        }
    } else if text.is_empty() {
        applied.is_used = false;
    } else {
        applied.rules.restore(&text).await?;
        (applied.is_known, applied.is_used) = (true, true);
    }
    shared.applied.send_replace(revision);
    Ok(())
}

/// What is to be written, and the revision that the packet filter has then. `None` where by now other pods are needed.
fn difference(
    shared: &Shared,
    needed: &Needed,
    applied: &Applied,
    present: &BTreeSet<Box<str>>,
) -> Option<(String, u64)> {
    let mut state = shared.state.lock();
    state.settle();
    if state.needed() != *needed {
        return None;
    }
    state.is_complete = true;
    let text = if applied.is_known {
        state.rules.difference()
    } else if state.has_policies() || !present.is_empty() {
        state.rules.full(present)
    } else {
        String::new()
    };
    Some((text, state.revision()))
}
