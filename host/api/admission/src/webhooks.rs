//! Admission webhooks: servers of users that are asked about writes; and their policies, which need none.
//!
//! Configurations are read once for each change of them, as the watch cache tells of it; a request is compared with what
//! came of them. Where no rule matches, that is all that it costs.
//!
//! Invariants: a webhook is never asked about webhook configurations, so that one that refuses everything can be removed;
//! nor about what a starting server makes, so that it starts.

mod hook;
mod matching;
mod mutating;
mod request;
mod review;
mod validating;

pub(crate) use matching::Hooks;

use crate::conversion::Converter;
use crate::policies::{self, Evaluator, GROUP};
use crate::webhook_client::Dialer;
use arc_swap::ArcSwap;
use hook::Hook;
use orlop_auth::authz::Authorizer;
use orlop_cacher::cache::WatchCache;
use orlop_registry::find;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The webhooks in force.
pub(crate) struct Webhooks {
    cache: Arc<WatchCache>,
    converter: Arc<Converter>,
    dialer: Dialer,
    pub(crate) evaluator: Evaluator,
    /// Webhook calls end when their request has taken this long.
    request_timeout: Duration,
    known: Arc<Known>,
    is_open: AtomicBool,
}

/// Webhooks of one kind, by the name of their configuration: in the order in which they are asked.
type Configured = BTreeMap<Box<str>, Vec<Arc<Hook>>>;

/// All that users configured.
#[derive(Default)]
struct All {
    mutating: Configured,
    validating: Configured,
    changes: policies::Configured,
    checks: policies::Configured,
}

#[derive(Default)]
struct Known {
    configured: Mutex<All>,
    now: ArcSwap<Set>,
}

/// All webhooks at one moment.
#[derive(Default)]
pub(crate) struct Set {
    mutating: Vec<Arc<Hook>>,
    validating: Vec<Arc<Hook>>,
    /// Policies that change objects, and those that check them.
    changes: Vec<Arc<policies::Bound>>,
    checks: Vec<Arc<policies::Bound>>,
}

impl Webhooks {
    /// Those of the configurations in `cache`; call it before the cache is loaded.
    pub(crate) fn follow(
        dialer: Dialer,
        converter: Arc<Converter>,
        authorizer: Arc<dyn Authorizer>,
        request_timeout: Duration,
    ) -> Self {
        let cache = dialer.cache.clone();
        let webhooks = Self {
            evaluator: Evaluator { cache: cache.clone(), converter: converter.clone(), authorizer },
            cache: cache.clone(),
            converter,
            dialer,
            request_timeout,
            known: Arc::default(),
            is_open: AtomicBool::new(false),
        };
        for (resource, is_mutating) in
            [("mutatingwebhookconfigurations", true), ("validatingwebhookconfigurations", false)]
        {
            let Some(cacher) = find(GROUP, "v1", resource).and_then(|row| cache.cacher(row)) else {
                continue;
            };
            let known = webhooks.known.clone();
            cacher.observe(Box::new(move |name, _, new| {
                let configuration = new.map(|entry| entry.object().to_value());
                known.set(name, configuration.as_ref(), is_mutating);
            }));
        }
        for (resource, kind, is_binding) in policies::SOURCES {
            let Some(cacher) = find(GROUP, "v1", resource).and_then(|row| cache.cacher(row)) else {
                continue;
            };
            let known = webhooks.known.clone();
            cacher.observe(Box::new(move |name, _, new| {
                let object = new.map(|entry| entry.object().to_value());
                let mut all = known.configured.lock();
                let configured =
                    if kind == policies::Kind::Mutating { &mut all.changes } else { &mut all.checks };
                configured.set(name, object.as_ref(), is_binding);
                known.publish(&all);
            }));
        }
        webhooks
    }

    /// From now on webhooks are asked.
    pub(crate) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// Another one after each change.
    pub(crate) fn now(&self) -> Arc<Set> {
        self.known.now.load_full()
    }
}

impl Known {
    fn set(&self, name: &str, configuration: Option<&Value>, is_mutating: bool) {
        let mut configured = self.configured.lock();
        let kind = if is_mutating { &mut configured.mutating } else { &mut configured.validating };
        match configuration {
            Some(configuration) => kind.insert(name.into(), Hook::all(name, configuration)),
            None => kind.remove(name),
        };
        self.publish(&configured);
    }

    fn publish(&self, all: &All) {
        let hooks = |kind: &Configured| kind.values().flatten().cloned().collect();
        let (mutating, validating) = (hooks(&all.mutating), hooks(&all.validating));
        let (changes, checks) = (all.changes.bound(), all.checks.bound());
        self.now.store(Arc::new(Set { mutating, validating, changes, checks }));
    }
}
