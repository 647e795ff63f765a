//! Makes cached reads consistent.
//!
//! A cache cannot tell whether it lags: a late watch and a quiet one look the same. Only the API server can, so a decision
//! that deletes first compares what it has read with a linearizable list. If anything differs, the decision is repeated, and
//! then catches up before each read. It therefore finishes even if what it reads changes all the time.

mod read_set;

pub(crate) use read_set::{Comparison, ReadSet};

use crate::apply::VISIBILITY_TIMEOUT;
use crate::cache::{Shared, Subscription};
use crate::controller::Controller;
use crate::declaration::InputRule;
use crate::filter::Filter;
use crate::inputs::{self, GatherError, Item, PendingKey};
use crate::keys::Key;
use crate::plan::PlannedWrite;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::informer::has_same_content;
use orlop_client::{ApiError, Delta};
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A shorter interruption of a watch only delays decisions.
const MAX_INTERRUPTION: Duration = Duration::from_secs(5);

impl Controller {
    /// Waits until the filter's objects in the cache are at least as new as those in the API server were at the call.
    pub(crate) async fn catch_up(&self, shared: &Shared, filter: &Filter) -> Result<(), ApiError> {
        // Metrics have no watch, and no resourceVersions to compare.
        let served = self.caches.served();
        if served.serves(&shared.gvr) && !served.is_watchable(&shared.gvr) {
            return Ok(());
        }

        let compare = async {
            let live = self.caches.client.list(&shared.gvr, &filter.list_options()).await?;
            let newest = live.items.iter().map(|object| object.meta().resource_version).max();
            shared.cache.reached(newest.unwrap_or(0)).await;

            let by_name: HashMap<_, _> =
                live.items.iter().map(|it| ((it.namespace(), it.name()), it)).collect();
            let mut has_other_content = false;
            for cached in filter.select(shared) {
                match by_name.get(&(cached.namespace(), cached.name())) {
                    Some(live) if live.meta().resource_version != cached.meta().resource_version => {}
                    Some(live) => has_other_content |= !has_same_content(live, &cached),
                    None => wait_for_removal(shared, filter, &cached, live.resource_version).await,
                }
            }

            if has_other_content && self.is_custom(&shared.gvr) {
                shared.cache.relist();
                shared.cache.watching().await;
            }
            Ok(())
        };
        timeout(VISIBILITY_TIMEOUT, compare).await.unwrap_or_else(|_| {
            Err(ApiError::Transport { message: format!("the watch of {} lags", shared.gvr) })
        })
    }

    fn is_custom(&self, gvr: &Gvr) -> bool {
        self.cluster_caches
            .existing(&CUSTOM_RESOURCE_DEFINITIONS)
            .is_some_and(|crds| crds.cache.get("", &gvr.group_resource()).is_some())
    }

    /// Lists the controller's custom resources again, now and after each change of their CRDs. A new default changes objects
    /// without events, and a new revision may rely on one that was installed a moment ago.
    pub(crate) fn follow_definitions(&self) -> Option<Subscription> {
        let resources = self.declaration().read_resources();
        let caches = self.caches.clone();
        for gvr in resources.iter().filter(|gvr| self.is_custom(gvr)) {
            caches.relist(gvr);
        }

        let relist = move |delta: &Delta| {
            let (Some(old), Some(new)) = (&delta.old, &delta.new) else { return };
            let has_changed = old.meta().generation != new.meta().generation;
            for gvr in resources.iter().filter(|gvr| has_changed && gvr.group_resource() == new.name()) {
                caches.relist(gvr);
            }
        };
        Some(
            self.cluster_caches
                .existing(&CUSTOM_RESOURCE_DEFINITIONS)?
                .subscribe_to_changes(Arc::new(relist)),
        )
    }

    /// Whether a synced cache has no watch. Waits for the end of a short interruption.
    pub(crate) async fn is_interrupted(&self, shared: &Shared) -> bool {
        let gvr = &shared.gvr;

        // In this process, only custom resources are listed again, and their groups have a dot.
        if !self.caches.is_remote && !gvr.group.contains('.') {
            return false;
        }

        let served = self.caches.served();
        let needs_watch =
            if served.serves(gvr) { served.is_watchable(gvr) } else { self.cluster_caches.is_defined(gvr) };
        needs_watch
            && shared.cache.resource_version() > 0
            && timeout(MAX_INTERRUPTION, shared.cache.watching()).await.is_err()
    }

    /// Gathers a key's object and declared inputs.
    pub(crate) async fn gather_item(&self, pending: &PendingKey) -> Result<Item, GatherError> {
        for gvr in &self.input_resources {
            if let Some(shared) = self.caches.existing(gvr)
                && self.is_interrupted(&shared).await
            {
                let message = format!("the watch of {gvr} is interrupted");
                return Err(ApiError::Transport { message }.into());
            }
        }
        if self.caches.is_remote && self.stale_keys.lock().contains(&pending.key) {
            Box::pin(self.catch_up_inputs(&pending.key)).await?;
        }

        let limit = self.spec.plugin.max_input_bytes();
        inputs::gather(self.declaration(), &self.caches, pending, limit).await
    }

    /// Before a plan deletes, checks that its declared inputs were consistent. In this process, they always follow the store.
    pub(crate) async fn confirm_inputs(
        &self,
        pending: &PendingKey,
        item: &[u8],
        writes: &[PlannedWrite],
    ) -> Result<(), ApiError> {
        let key = &pending.key;
        if !self.caches.is_remote
            || self.stale_keys.lock().remove(key)
            || !writes.iter().any(PlannedWrite::deletes)
        {
            return Ok(());
        }

        self.stale_keys.lock().insert(key.clone());
        if !self.gather_item(pending).await.is_ok_and(|current| current.json == item) {
            return Err(changed("an input"));
        }
        self.stale_keys.lock().remove(key);
        Ok(())
    }

    async fn catch_up_inputs(&self, key: &Key) -> Result<(), ApiError> {
        let declaration = self.declaration();
        let inputs = declaration.inputs.iter().map(|input| {
            let is_local = matches!(
                input.by,
                InputRule::Owned {}
                    | InputRule::OwnedCounts { .. }
                    | InputRule::Siblings {}
                    | InputRule::Orphans { .. }
                    | InputRule::Selected { .. }
                    | InputRule::SelectedBy { .. }
                    | InputRule::Namespace {}
                    | InputRule::Label { .. }
            );
            (Gvr::from_api_version(&input.api_version, &input.resource), is_local)
        });

        let served = self.caches.served();
        let inputs = inputs.map(|(gvr, is_local)| {
            let namespace = if is_local && served.is_namespaced(&gvr) { &*key.namespace } else { "" };
            (gvr, Filter::in_namespace(namespace))
        });
        let primary =
            declaration.primary.iter().map(|it| (it.gvr(), Filter::named(&key.namespace, &key.name)));

        for (gvr, filter) in primary.chain(inputs).collect::<Vec<_>>() {
            if let Some(shared) = self.caches.existing(&gvr) {
                self.catch_up(&shared, &filter).await?;
            }
        }
        Ok(())
    }
}

/// Waits until the cache agrees with a list at `revision` that lacks the object.
async fn wait_for_removal(shared: &Shared, filter: &Filter, object: &Object, revision: u64) {
    loop {
        let seen = shared.cache.resource_version();
        let is_outdated = shared.cache.get(object.namespace(), object.name()).is_some_and(|cached| {
            cached.meta().resource_version <= revision && filter.selector.matches(&cached.meta().labels)
        });
        if !is_outdated || !shared.cache.reached(seen + 1).await {
            return;
        }
    }
}

fn changed(subject: impl std::fmt::Display) -> ApiError {
    let message = format!("{subject} changed during the decision");
    Status::failure(orlop_apimachinery::Reason::Conflict, message).into()
}
