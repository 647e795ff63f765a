//! Loads what was there at the start; admission first, because requests wait for it.
//!
//! What ran before and whose module is here, in its `PluginRevision` or on disk, is waited for without limit. A module
//! that must be fetched is waited for a while: then requests are let in without its plugin, unless it is an admission plugin
//! that must be asked and decided before. Which requests that one would see nobody knows, and so all are refused until
//! it is loaded or given up.

use super::entry::Entry;
use super::report;
use super::{PluginManager, Session};
use crate::object::PluginSpec;
use crate::set::FailurePolicy;
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What an object was before the start, in the order in which they are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Past {
    /// An admission plugin that decided.
    Door,
    /// Perhaps an admission plugin.
    Unknown,
    /// Another plugin, or one that decided nothing.
    Other,
}

impl PluginManager {
    /// See the module. Returns when everything was staged, or was waited for long enough.
    pub(super) async fn start(self: &Arc<Self>, session: &mut Session) {
        // Until admission is complete, requests wait at its door: the built-in checks first, then
        // what users added.
        self.load_builtins(Kind::Admission).await;
        self.builtins_loaded.send_replace(true);
        session.cache.synced().await;
        session.ledger.synced().await;
        let mut changed = session.cache.list();
        changed.retain(|object| !self.is_unchanged(object));
        // What they stand for decides where they are refused.
        let enabled = |name: &&str| {
            let object = changed.iter().find(|o| o.name() == *name);
            object.is_some_and(|o| PluginSpec::of(o).map_or(true, |s| s.is_enabled()))
        };
        self.load(self.builtins.iter().map(|(name, _)| *name).filter(enabled)).await;

        let mut all: Vec<_> = changed.into_iter().map(|object| (self.past(&object), object)).collect();
        all.sort_by(|(a, left), (b, right)| (a, left.name()).cmp(&(b, right.name())));
        let (doors, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|(past, _)| *past != Past::Other);
        for (past, object) in &doors {
            self.reconcile(session, object.name()).await;
            let decided = *past == Past::Door && report::rolled_back(object).is_none();
            if let Some(earlier) =
                self.entries.lock().get_mut(object.name()).and_then(|entry| entry.earlier.as_mut())
            {
                earlier.is_awaited = decided;
            }
        }
        self.wait_for(session, &doors).await;
        self.publish();
        self.users_loaded.send_replace(true);

        for (_, object) in &others {
            self.reconcile(session, object.name()).await;
        }
        self.wait_for(session, &others).await;
        // Nodes that join wait for controllers, the scheduler for nodes.
        self.load_builtins(Kind::Controller).await;
        self.load_builtins(Kind::Scheduler).await;
        self.complete.send_replace(true);
    }

    fn past(&self, object: &Object) -> Past {
        let admission = Kind::Admission.as_str();
        let carried = self.stager.names.carried_of_kind(Kind::Admission).any(|name| name == object.name());
        let (kind, state) = (report::said(object, "kind"), report::said(object, "state"));
        if kind == admission || carried {
            return if report::revisions(object).0 > 0 { Past::Door } else { Past::Unknown };
        }
        if kind.is_empty() && state != report::State::Refused.as_str() { Past::Unknown } else { Past::Other }
    }

    /// Takes in what is staged until nothing of these is left, or patience ends.
    async fn wait_for(&self, session: &mut Session, objects: &[(Past, Arc<Object>)]) {
        let is_staging = || {
            let entries = self.entries.lock();
            objects.iter().any(|(_, o)| entries.get(o.name()).is_some_and(|e| e.staging.is_some()))
        };
        let all = async {
            while is_staging()
                && let Some(staged) = session.staging.join_next().await
            {
                self.staged(staged);
            }
        };
        if tokio::time::timeout(self.patience, all).await.is_err() {
            tracing::warn!("some users' plugins are still being staged; nobody waits for them any longer");
        }
    }

    /// Names of the admission plugins without which requests are refused for now.
    pub(super) fn awaited(&self, entries: &BTreeMap<String, Entry>) -> BTreeSet<String> {
        let policy = self.policy.borrow().clone();
        let is_asked = |entry: &Entry| {
            policy.calls(&entry.called, false)
                && policy.failure_policy(&entry.called, entry.failure_policy) == FailurePolicy::Fail
        };
        let awaited = entries.values().filter(|entry| entry.is_awaited() && is_asked(entry));
        awaited.map(|entry| entry.called.clone()).collect()
    }
}
