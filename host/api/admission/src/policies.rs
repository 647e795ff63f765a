//! Admission policies: CEL expressions that validate or mutate objects without calling a server.
//!
//! They match requests by the same rules as webhooks, and run before the webhooks of their phase. Expressions are
//! compiled when the watch cache reports a change of their object.

mod binding;
mod compiled;
mod conditions;
mod error;
mod evaluation;
mod matched;
mod mutating;
mod params;
mod subject;

mod validating;

pub(crate) use conditions::Conditions;

use crate::conversion::Converter;
use crate::matching::equivalents;
use crate::target::Target;
use binding::Binding;
use compiled::Policy;
use orlop_apimachinery::Selector;
use orlop_auth::authz::Authorizer;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::resources::Resources;
use orlop_client::admission::Operation;
use orlop_registry::Row;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether a policy validates or mutates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Validating,
    Mutating,
}

/// The resources that configure policies, each with its kind of policy and whether it is a binding.
pub(crate) const SOURCES: [(&str, Kind, bool); 4] = [
    ("validatingadmissionpolicies", Kind::Validating, false),
    ("validatingadmissionpolicybindings", Kind::Validating, true),
    ("mutatingadmissionpolicies", Kind::Mutating, false),
    ("mutatingadmissionpolicybindings", Kind::Mutating, true),
];

/// Policies of one kind and their bindings, by name.
#[derive(Default)]
pub(crate) struct Configured {
    policies: BTreeMap<Box<str>, Arc<Policy>>,
    bindings: BTreeMap<Box<str>, Arc<Binding>>,
}

/// A policy with all its bindings.
pub struct Bound {
    policy: Arc<Policy>,
    bindings: Vec<Arc<Binding>>,
}

/// A policy whose rules match a request, and the resource version in which it sees the object.
pub struct Match {
    bound: Arc<Bound>,
    row: Row,
}

impl Match {
    /// The policy's namespace selector.
    pub fn namespaces(&self) -> &Selector {
        &self.bound.policy.matched.namespaces
    }
}

impl Configured {
    /// Applies a changed object, or a deletion if it is `None`.
    pub(crate) fn set(&mut self, name: &str, object: Option<&Value>, is_binding: bool) {
        match (object, is_binding) {
            (Some(object), false) => {
                drop(self.policies.insert(name.into(), Arc::new(Policy::read(name, object))))
            }
            (Some(object), true) => {
                drop(self.bindings.insert(name.into(), Arc::new(Binding::read(name, object))))
            }
            (None, false) => drop(self.policies.remove(name)),
            (None, true) => drop(self.bindings.remove(name)),
        }
    }

    /// The policies that have a binding. Others are never evaluated.
    pub(crate) fn bound(&self) -> Vec<Arc<Bound>> {
        let bound = self.policies.values().filter_map(|policy| {
            let bindings = self.bindings.values().filter(|binding| binding.policy == policy.name);
            let bindings: Vec<_> = bindings.cloned().collect();
            (!bindings.is_empty()).then(|| Arc::new(Bound { policy: policy.clone(), bindings }))
        });
        bound.collect()
    }
}

/// Policies never apply to policies, so that one that denies everything can be removed.
fn is_policy(target: &Target<'_>) -> bool {
    let gvr = &target.row.gvr;
    gvr.group == GROUP && SOURCES.iter().any(|(resource, ..)| gvr.resource == *resource)
}

/// The policies whose rules match a request. Their selectors have not been evaluated yet.
pub fn matching(
    all: &[Arc<Bound>],
    resources: &Resources,
    target: &Target<'_>,
    operation: Operation,
) -> Vec<Match> {
    if all.is_empty() || is_policy(target) {
        return Vec::new();
    }
    let mut others = None;
    let mut equivalent = || others.get_or_insert_with(|| equivalents(resources, target)).clone();
    let found = all.iter().filter_map(|bound| {
        let row = bound.policy.matched.row(target, operation, &mut equivalent)?;
        Some(Match { bound: bound.clone(), row })
    });
    found.collect()
}

/// The API group of webhook configurations and admission policies.
pub const GROUP: &str = "admissionregistration.k8s.io";

/// Evaluates the CEL expressions of admission policies, and the match conditions of webhooks.
pub(crate) struct Evaluator {
    pub cache: Arc<WatchCache>,
    pub converter: Arc<Converter>,
    /// Backs the `authorizer` variable of expressions.
    pub authorizer: Arc<dyn Authorizer>,
}
