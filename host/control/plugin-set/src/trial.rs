//! The trial of a new revision: it is called with real input, without effect, before it first decides.
//!
//! An adapter chooses the input and makes the calls. This module decides what their results mean. Inputs that a revision
//! handles prove little, because they may never reach the faulty line. What counts is whether one tenant could have caused
//! the failures.

mod recent;
mod tenants;

pub use recent::RecentRequests;

use super::ActivePlugin;
use async_trait::async_trait;
use orlop_client::ApiClient;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;
use tenants::Tenants;

/// The maximum number of namespaces in a sample.
pub const MAX_NAMESPACES: usize = 32;
/// The maximum number of inputs of one namespace in a sample.
pub const MAX_PER_NAMESPACE: usize = 8;
/// The number of failures that are tolerated besides those of one tenant.
const MAX_UNEXPLAINED: usize = 1;
const SYSTEM_NAMESPACE: &str = "kube-system";

pub struct Trial {
    pub candidate: Arc<ActivePlugin>,
    pub active: Option<Arc<ActivePlugin>>,
    /// No call may begin after this.
    pub deadline: Instant,
}

/// Runs the trials of one kind of plugin.
#[async_trait]
pub trait TrialRunner: Send + Sync {
    /// Returns an attempt for each input that has reached the candidate, except those on which the active revision fails
    /// too. It must change nothing, not even the health of a revision, and must be cancel-safe.
    async fn run(&self, trial: Trial) -> Result<Vec<Attempt>, TrialError>;
}

/// The host could not get the input, which says nothing about the candidate.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct TrialError(pub Box<dyn Error + Send + Sync>);

/// The candidate's result for one input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// Names the input, such as `pod shop/web`.
    pub object: String,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The candidate has decided, perhaps with a denial.
    Handled,
    /// It has decided, but has failed for a few nodes. This is reported, and never leads to a refusal.
    PartlyFailed(String),
    Failed(String),
}

impl Attempt {
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(_))
    }

    fn error(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Handled => None,
            Outcome::PartlyFailed(error) | Outcome::Failed(error) => Some(error),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    /// The failures may be caused by odd objects.
    Tolerated(Failures),
    Refused(Failures),
}

/// The failures of a trial, with one example.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failures {
    pub failed: usize,
    pub tried: usize,
    pub object: String,
    pub error: String,
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { failed, tried, object, error } = self;
        write!(
            f,
            "the new revision failed on {failed} of {tried} objects in its trial, such as {object}: {error}"
        )
    }
}

/// Returns a bounded sample in which the namespaces take turns, so that a trial that runs out of time has not spent it on
/// one namespace. Earlier inputs are preferred.
pub fn spread<T>(inputs: impl IntoIterator<Item = T>, namespace: impl Fn(&T) -> &str) -> Vec<T> {
    let mut counts = BTreeMap::<String, usize>::new();
    let mut sample = Vec::new();

    for input in inputs {
        let name = namespace(&input);
        if counts.len() == MAX_NAMESPACES && !counts.contains_key(name) {
            continue;
        }

        let count = counts.entry(name.to_owned()).or_default();
        if *count < MAX_PER_NAMESPACE {
            sample.push((*count, input));
            *count += 1;
        }
    }

    sample.sort_by_key(|(turn, _)| *turn);
    sample.into_iter().map(|(_, input)| input).collect()
}

/// Returns the verdict on a candidate. `client` reads the RoleBindings and roles of the namespaces with failures.
///
/// # Errors
/// Fails if those are unavailable, unless they are forbidden.
pub async fn decide(client: &dyn ApiClient, attempts: &[Attempt]) -> Result<Verdict, TrialError> {
    let failed: Vec<_> = attempts.iter().filter(|attempt| attempt.has_failed()).collect();
    let tenants = Tenants::list(client, &failed).await.map_err(|error| TrialError(error.into()))?;
    Ok(judge(attempts, &tenants))
}

/// Refuses a candidate that has too many failures besides those of any one tenant, or that does not work at all.
fn judge(attempts: &[Attempt], tenants: &Tenants) -> Verdict {
    let unexplained = tenants.unexplained(attempts);

    // The best example is the least likely to be an odd object.
    let errors = attempts.iter().filter_map(|attempt| Some((attempt, attempt.error()?)));
    let example =
        errors.clone().min_by_key(|(attempt, _)| (!attempt.has_failed(), !unexplained.contains(attempt)));
    let Some((example, error)) = example else { return Verdict::Passed };
    let failures = Failures {
        failed: errors.count(),
        tried: attempts.len(),
        object: example.object.clone(),
        error: error.to_owned(),
    };

    let is_refused = unexplained.len() > MAX_UNEXPLAINED || handles_nothing(attempts, tenants);
    if is_refused { Verdict::Refused(failures) } else { Verdict::Tolerated(failures) }
}

/// Whether every input has failed, unless they all come from one namespace of a tenant. This protects a cluster in which one
/// team can write everywhere.
fn handles_nothing(attempts: &[Attempt], tenants: &Tenants) -> bool {
    // Many plugins return early for that namespace.
    let mut inputs: Vec<_> =
        attempts.iter().filter(|attempt| attempt.namespace != SYSTEM_NAMESPACE).collect();
    if inputs.is_empty() {
        inputs.extend(attempts);
    }

    let Some(first) = inputs.first() else { return false };
    let is_one_namespace = inputs.iter().all(|attempt| attempt.namespace == first.namespace);
    let is_tenants_own = is_one_namespace && tenants.has_any_in(&first.namespace);
    !is_tenants_own && inputs.iter().all(|attempt| attempt.has_failed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Status;
    use orlop_client::ApiError;
    use orlop_testkit::MemoryApi;
    use orlop_types::resources::{CLUSTER_ROLES, ROLE_BINDINGS, ROLES};
    use serde_json::{Value, json};

    /// Each namespace has a number of handled inputs, and then of failed ones.
    fn attempts(namespaces: &[(&str, usize, usize)]) -> Vec<Attempt> {
        let all = namespaces.iter().flat_map(|&(namespace, handled, failed)| {
            (0..handled + failed).map(move |index| Attempt {
                namespace: namespace.to_owned(),
                object: format!("pod {namespace}/{index}"),
                outcome: match index < handled {
                    true => Outcome::Handled,
                    false => Outcome::Failed("rule.py:7: no such field".to_owned()),
                },
            })
        });
        all.collect()
    }

    #[test]
    fn a_candidate_without_failures_passes() {
        assert_eq!(judge(&[], &Tenants::default()), Verdict::Passed);
        assert_eq!(judge(&attempts(&[("shop", 3, 0), ("", 1, 0)]), &Tenants::default()), Verdict::Passed);
    }

    #[tokio::test]
    async fn the_example_is_not_a_tenants_object() {
        let tried = attempts(&[("a", 4, 3), ("default", 1, 2)]);

        let Verdict::Refused(failures) = decide(api().client().as_ref(), &tried).await.unwrap() else {
            panic!("the candidate was not refused");
        };

        assert_eq!(
            failures.to_string(),
            "the new revision failed on 5 of 10 objects in its trial, such as pod default/1: rule.py:7: no such field"
        );
    }

    /// Alice is bound in `a`, `b` and `kube-system`, and Bob in `c`. Each of `d` and `e` binds its own ServiceAccount.
    /// A monitor can only read, or has a role that does not exist, in all of these.
    fn api() -> MemoryApi {
        let user = |name: &str| json!({ "kind": "User", "name": name });
        let account = json!({ "kind": "ServiceAccount", "name": "default" });
        let api = MemoryApi::new();
        let bind_role = |namespace: &str, kind: &str, name: &str, subjects: Value| {
            let binding = json!({
                "metadata": { "namespace": namespace, "name": name },
                "roleRef": { "kind": kind, "name": name },
                "subjects": subjects,
            });
            api.put(&ROLE_BINDINGS, binding).unwrap();
        };
        let bind = |namespace: &str, subjects: Value| bind_role(namespace, "ClusterRole", "edit", subjects);

        let role = |metadata: Value, verb: &str| json!({ "metadata": metadata, "rules": [{ "verbs": ["get", verb] }] });
        api.put(&CLUSTER_ROLES, role(json!({ "name": "edit" }), "create")).unwrap();
        api.put(&CLUSTER_ROLES, role(json!({ "name": "view" }), "list")).unwrap();
        api.put(&ROLES, role(json!({ "namespace": "f", "name": "own" }), "*")).unwrap();
        for namespace in ["a", "b", "c", "d", "e", "f", "default"] {
            bind_role(namespace, "ClusterRole", "view", json!([user("monitor")]));
            bind_role(namespace, "Role", "own", json!([user("monitor")]));
        }

        bind("a", json!([account, user("alice")]));
        bind("b", json!([user("alice")]));
        bind("kube-system", json!([user("alice")]));
        bind("c", json!([user("bob")]));
        bind("d", json!([account]));
        bind("e", json!([account]));
        bind("default", Value::Null);
        api
    }

    async fn is_refused(api: &MemoryApi, attempts: &[Attempt]) -> bool {
        matches!(decide(api.client().as_ref(), attempts).await.unwrap(), Verdict::Refused(_))
    }

    #[tokio::test]
    async fn two_failures_besides_those_of_one_tenant_refuse_a_candidate() {
        for (failures, expected) in [
            (&[("default", 1)][..], false),
            (&[("default", 2)], true),
            (&[("a", 500), ("b", 500)], false),
            (&[("a", 500), ("b", 500), ("c", 1)], false),
            (&[("a", 2), ("c", 2)], true),
            (&[("a", 1), ("c", 1), ("default", 1)], true),
            (&[("d", 2), ("e", 2)], true),
            (&[("f", 2)], false),
            (&[("kube-system", 2)], true),
            (&[("", 2)], true),
        ] {
            let namespaces: Vec<_> = failures.iter().map(|&(name, failed)| (name, 1000, failed)).collect();
            assert_eq!(is_refused(&api(), &attempts(&namespaces)).await, expected, "{failures:?}");
        }
    }

    #[tokio::test]
    async fn a_candidate_that_handles_nothing_is_refused_unless_only_one_namespace_of_a_tenant_has_input() {
        for (namespaces, expected) in [
            (&[("a", 0, 8)][..], false),
            (&[("default", 0, 1)], true),
            (&[("kube-system", 0, 1)], true),
            (&[("a", 0, 1), ("b", 0, 1)], true),
            (&[("a", 0, 1), ("b", 0, 1), ("kube-system", 8, 0)], true),
            (&[("a", 0, 8), ("b", 0, 8), ("c", 1, 0)], false),
            (&[("default", 1, 1)], false),
        ] {
            assert_eq!(is_refused(&api(), &attempts(namespaces)).await, expected, "{namespaces:?}");
        }
    }

    #[tokio::test]
    async fn each_namespace_has_its_own_tenant_if_role_bindings_are_forbidden() {
        let api = api();
        let tried = attempts(&[("default", 5, 2)]);

        api.intercept(|_| Err(Status::forbidden(&ROLE_BINDINGS, "", "no role").into()));
        assert!(!is_refused(&api, &tried).await);
        assert!(is_refused(&api, &attempts(&[("a", 5, 2), ("b", 5, 2)])).await);

        api.intercept(|_| Err(ApiError::Transport { message: "away".into() }));
        assert!(decide(api.client().as_ref(), &tried).await.is_err());
    }

    #[tokio::test]
    async fn failures_on_a_few_nodes_are_only_reported() {
        let mut tried = attempts(&[("default", 3, 0)]);
        for attempt in &mut tried {
            attempt.outcome = Outcome::PartlyFailed("no disk".to_owned());
        }

        let verdict = decide(api().client().as_ref(), &tried).await.unwrap();

        let example = "pod default/0".to_owned();
        let failures = Failures { failed: 3, tried: 3, object: example, error: "no disk".to_owned() };
        assert_eq!(verdict, Verdict::Tolerated(failures));
    }

    #[test]
    fn namespaces_take_turns_in_a_sample() {
        let inputs = (0..100).map(|index| ("tenant", index)).chain([("shop", 0), ("shop", 1)]);

        let sample = spread(inputs, |input| input.0);

        assert_eq!(sample[..5], [("tenant", 0), ("shop", 0), ("tenant", 1), ("shop", 1), ("tenant", 2)]);
        assert_eq!(sample.len(), MAX_PER_NAMESPACE + 2);
    }

    #[test]
    fn a_sample_has_a_limited_number_of_namespaces() {
        let names = (0..100).chain([0]).map(|index| index.to_string());

        let sample = spread(names, String::as_str);

        assert_eq!(sample.len(), MAX_NAMESPACES + 1);
        assert_eq!(sample.last().map(String::as_str), Some("0"));
    }
}
