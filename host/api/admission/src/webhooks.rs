//! Admission webhooks, which are external servers that review writes, and admission policies, which run in this
//! process.
//!
//! A configuration is parsed once each time the watch cache reports a change, and requests are matched against the
//! result. If no rule matches, a request has no further cost.
//!
//! Invariants: a webhook is never called for webhook configurations, so that one that denies everything can be removed.
//! It is also not called for the objects that a server creates at startup, so that the server can start.

mod error;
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

/// The active webhooks and policies.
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

/// The webhooks of one kind, by configuration name, which is the order in which they are called.
type Configured = BTreeMap<Box<str>, Vec<Arc<Hook>>>;

/// All configured webhooks and policies.
#[derive(Default)]
struct All {
    mutating: Configured,
    validating: Configured,
    mutating_policies: policies::Configured,
    validating_policies: policies::Configured,
}

#[derive(Default)]
struct Known {
    configured: Mutex<All>,
    now: ArcSwap<Set>,
}

/// A snapshot of all webhooks and policies.
#[derive(Default)]
pub(crate) struct Set {
    mutating: Vec<Arc<Hook>>,
    validating: Vec<Arc<Hook>>,
    /// The mutating policies.
    mutating_policies: Vec<Arc<policies::Bound>>,
    validating_policies: Vec<Arc<policies::Bound>>,
}

impl Webhooks {
    /// Tracks the configurations in `cache`. Must be called before the cache is loaded.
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
                let configured = if kind == policies::Kind::Mutating {
                    &mut all.mutating_policies
                } else {
                    &mut all.validating_policies
                };
                configured.set(name, object.as_ref(), is_binding);
                known.publish(&all);
            }));
        }
        webhooks
    }

    /// Enables webhook calls.
    pub(crate) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// Returns the current snapshot, which is replaced after each change.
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
        let (mutating_policies, validating_policies) =
            (all.mutating_policies.bound(), all.validating_policies.bound());
        self.now.store(Arc::new(Set { mutating, validating, mutating_policies, validating_policies }));
    }
}
