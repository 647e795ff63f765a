//! The controller that keeps the iptables rules in sync with the policies.

use crate::ingress::NODE_MARK;
use crate::isolation::{Isolation, Shared};
use crate::ruleset;
use crate::state::Needed;
use crate::watches::Watches;
use orlop_apimachinery::ErrorChain;
use orlop_client::ApiClient;
use orlop_netfilter::{Family, Guard, Guarded, NetfilterError, OwnedRules, mark_connections};
use orlop_polling::Backoff;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// How long to wait for more changes before applying them.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// How often to check whether another tool has removed rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The first and the maximum backoff between attempts to write the rules.
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Enforces the NetworkPolicies for the pods of one node.
pub struct PolicyController {
    client: Arc<dyn ApiClient>,
    node: Arc<str>,
    shared: Arc<Shared>,
}

/// The known state of the kernel's rules.
struct Applied {
    rules: OwnedRules,
    /// Whether all rules written so far are known to be in place.
    is_known: bool,
    /// Whether any of our rules may exist.
    is_used: bool,
    /// Whether connections may have started while the rules were missing or outdated.
    has_lapsed: bool,
    guard: Guard,
    /// Whether the last attempt to write the guard failed.
    is_unguarded: bool,
}

/// What to write for one revision of the state.
struct Update {
    /// The input of `iptables-restore`.
    text: String,
    guarded: Guarded,
    revision: u64,
}

impl Applied {
    /// Closes the isolated pods during the next lapse of the rules, and has the rules check the connections of the last.
    async fn protect(&mut self, guarded: Guarded) {
        // The guard outlives rules that another tool has flushed, and must not outlive the last policy.
        if self.is_used || self.guard.exists() {
            let written = self.guard.set(&guarded).await;
            let was_unguarded = std::mem::replace(&mut self.is_unguarded, written.is_err());
            if let (Err(error), false) = (written, was_unguarded) {
                tracing::warn!(error = %ErrorChain(&error), "a reload of the host's firewall will lift network policies for a moment");
            }
        }

        if self.has_lapsed {
            let pods = &guarded.sources | &guarded.destinations;
            match mark_connections(self.rules.family(), pods, ruleset::UNCHECKED).await {
                Ok(_) => self.has_lapsed = false,
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), "failed to check established connections against network policies; retrying");
                }
            }
        }
    }
}

impl PolicyController {
    /// Creates a controller for `node`, which learns about local pods through `isolation`. It does nothing before
    /// [`PolicyController::run`].
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, node: &str, isolation: &Isolation) -> Self {
        _ = isolation.0.client.set(client.clone());
        Self { client, node: node.into(), shared: isolation.0.clone() }
    }

    /// Keeps the rules in sync until `cancel`. The rules stay in place afterwards.
    pub async fn run(self, cancel: CancellationToken) {
        // The watches stop when this call ends.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let mut watches = Watches::new(self.client, self.node, self.shared.clone(), cancel.clone());
        tokio::select! {
            () = cancel.cancelled() => {}
            () = work(&self.shared, &mut watches) => {}
        }
        watches.end().await;
    }

    /// Removes all NetworkPolicy rules. Idempotent.
    ///
    /// # Errors
    /// [`NetfilterError`], which is retryable. It is not an error if iptables is not installed.
    pub async fn cleanup() -> Result<(), NetfilterError> {
        // The kernel may not support IPv6.
        let _ = ruleset::clean_up(Family::V6).await;
        match ruleset::clean_up(Family::V4).await {
            Err(NetfilterError::Missing { .. }) => Ok(()),
            other => other,
        }
    }
}

async fn work(shared: &Shared, watches: &mut Watches) {
    // The rules of a previous process stay in place until all policies are known.
    if !watches.policies().await {
        return;
    }
    let family = shared.state.lock().rules.mapping.family();
    let has_policies = shared.state.lock().has_policies();
    let mut applied = Applied {
        rules: ruleset::owned(family),
        is_known: false,
        is_used: true,
        has_lapsed: has_policies && !ruleset::are_inherited(family).await.unwrap_or(false),
        guard: Guard::new(family, ruleset::ADMITTED, NODE_MARK),
        is_unguarded: false,
    };
    let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
    // Outside the loop, so that a stream of changes cannot postpone the check.
    let mut check = tokio::time::interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let started = Instant::now();
        let result = sync(shared, watches, &mut applied).await;
        // Only after the write, because the ingress relies on the rules too.
        shared.is_complete.send_replace(shared.state.lock().is_complete);
        match result {
            Ok(()) => {
                backoff.reset();
                // Under constant changes, spend at most half of the time syncing.
                tokio::time::sleep(started.elapsed().min(Duration::from_secs(1))).await;
            }
            Err(error) => {
                tracing::error!(error = %ErrorChain(&error), "failed to apply network policy rules; retrying");
                // An update also fails if another tool has removed or replaced the rules.
                applied.has_lapsed |= std::mem::take(&mut applied.is_known);
                tokio::time::sleep(backoff.next_delay()).await;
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
                        Ok(true) if applied.has_lapsed || applied.is_unguarded => break,
                        Ok(true) => {}
                        Ok(false) => {
                            tracing::warn!("network policy rules were removed by another process; rewriting them");
                            applied.is_known = false;
                            applied.has_lapsed = true;
                            break;
                        }
                        Err(error) => {
                            tracing::warn!(error = %ErrorChain(&error), "failed to check the network policy rules");
                        }
                    }
                }
            }
        }
    }
}

/// Writes the chains that changed.
async fn sync(shared: &Shared, watches: &mut Watches, applied: &mut Applied) -> Result<(), NetfilterError> {
    let present = match (applied.is_known, applied.is_used) {
        (false, true) => ruleset::chains(&applied.rules).await?,
        _ => BTreeSet::new(),
    };
    while shared.state.lock().has_policies() && !watches.local_pods_and_namespaces().await {
        // Rules for no pods would lift those of the previous process.
        if !*shared.is_complete.borrow() {
            continue;
        }
        tracing::warn!(
            "cannot list this node's pods from the API server; network policies apply only to known pods"
        );
        break;
    }
    let Update { text, guarded, revision } = loop {
        let needed = {
            let mut state = shared.state.lock();
            state.render_dirty();
            state.needed()
        };
        // A rule that selects pods must not be written before those pods are known, because it would block them all.
        if !watches.pods(&needed).await {
            tracing::warn!(
                "cannot list all pods that network policies select; traffic of the unknown pods is denied"
            );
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
    applied.protect(guarded).await;
    shared.applied.send_replace(revision);
    Ok(())
}

/// Returns the changes to write, or `None` if the set of needed pods has changed in the meantime.
fn difference(
    shared: &Shared,
    needed: &Needed,
    applied: &Applied,
    present: &BTreeSet<Box<str>>,
) -> Option<Update> {
    let mut state = shared.state.lock();
    state.render_dirty();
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
    Some(Update { text, guarded: state.guarded(), revision: state.revision() })
}
