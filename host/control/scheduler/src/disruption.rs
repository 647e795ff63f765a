//! PodDisruptionBudgets, as used by preemption and rebalancing.

use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_apimachinery::selector::Selector;
use orlop_types::meta::v1::LabelSelector;
use orlop_types::resources::POD_DISRUPTION_BUDGETS;
use orlop_types::{decode_or_warn, kind, nullable, rules};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

#[derive(Debug)]
struct Budget {
    selector: Selector,
    /// Whether the selector is empty, which the Eviction API takes to select all pods.
    selects_all: bool,
    /// `status.disruptionsAllowed`
    allowed: i64,
    /// `status.disruptedPods`, whose evictions are already counted.
    disrupted: HashSet<Box<str>>,
}

/// A PodDisruptionBudget without its times, of which kube-apiserver accepts more than `jiff` reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BudgetView {
    #[serde(deserialize_with = "nullable")]
    spec: Spec,
    #[serde(deserialize_with = "nullable")]
    status: Status,
}

kind!(BudgetView, POD_DISRUPTION_BUDGETS);

#[derive(Default, Deserialize)]
struct Spec {
    selector: Option<LabelSelector>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(deserialize_with = "nullable")]
    disruptions_allowed: i64,
    #[serde(deserialize_with = "nullable")]
    disrupted_pods: BTreeMap<Box<str>, IgnoredAny>,
}

impl Budget {
    fn of(BudgetView { spec, status }: BudgetView) -> Self {
        let selector = spec.selector.as_ref();

        // As upstream, a missing, empty or invalid selector protects no pod from preemption.
        let compiled = selector.filter(|it| !is_empty(it)).and_then(|it| rules::selector(Some(it)).ok());
        Self {
            selector: compiled.unwrap_or_else(Selector::nothing),
            selects_all: selector.is_some_and(is_empty),
            allowed: status.disruptions_allowed,
            disrupted: status.disrupted_pods.into_keys().collect(),
        }
    }
}

/// All budgets, by namespace.
#[derive(Debug, Default)]
pub(crate) struct Budgets {
    by_namespace: HashMap<Arc<str>, BTreeMap<Arc<str>, Budget>>,
}

/// The evictions that each budget still allows while the pods of one node are examined.
#[derive(Debug, Default)]
pub(crate) struct Allowance<'a> {
    left: HashMap<(&'a str, &'a str), i64>,
}

impl Budgets {
    /// Records that a PodDisruptionBudget was added, updated or deleted.
    pub(crate) fn set(&mut self, key: &Key, object: Option<&Object>) {
        let Some(object) = object else {
            if let Some(budgets) = self.by_namespace.get_mut(&key.0) {
                budgets.remove(&key.1);
                if budgets.is_empty() {
                    self.by_namespace.remove(&key.0);
                }
            }
            return;
        };

        let budget = match decode_or_warn(object) {
            Some(budget) => Budget::of(budget),
            // Rebalancing then moves no pod of the namespace.
            None => Budget {
                selector: Selector::nothing(),
                selects_all: true,
                allowed: 0,
                disrupted: HashSet::new(),
            },
        };
        self.by_namespace.entry(key.0.clone()).or_default().insert(key.1.clone(), budget);
    }

    /// Whether evicting `pod` violates a budget, given the pods already counted in `allowance`.
    pub(crate) fn violated<'a>(&'a self, pod: &Object, allowance: &mut Allowance<'a>) -> bool {
        let Some((namespace, budgets)) = self.by_namespace.get_key_value(pod.namespace()) else {
            return false;
        };
        let labels = &pod.meta().labels;
        if labels.is_empty() {
            return false;
        }
        let mut violated = false;
        for (name, budget) in budgets {
            if budget.disrupted.contains(pod.name()) || !budget.selector.matches(labels) {
                continue;
            }
            let left = allowance.left.entry((namespace, name)).or_insert(budget.allowed);
            *left -= 1;
            violated |= *left < 0;
        }
        violated
    }

    /// Whether the Eviction API would evict the ready pod `pod` after the ready pods `earlier`.
    pub(crate) fn allow_eviction(&self, pod: &Object, earlier: &[Arc<Object>]) -> bool {
        let selects = |budget: &Budget, other: &Object| {
            other.namespace() == pod.namespace()
                && (budget.selects_all || budget.selector.matches(&other.meta().labels))
        };
        let budgets = self.by_namespace.get(pod.namespace()).into_iter().flat_map(BTreeMap::values);
        let mut budgets = budgets.filter(|budget| selects(budget, pod));
        match (budgets.next(), budgets.next()) {
            (None, _) => true,
            (Some(budget), None) => {
                let used = earlier.iter().filter(|other| selects(budget, other)).count();
                usize::try_from(budget.allowed).is_ok_and(|allowed| used < allowed)
            }
            // The API rejects the eviction of a pod with several budgets.
            (Some(_), Some(_)) => false,
        }
    }
}

/// Whether a LabelSelector has no requirement.
fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn object(value: &Value) -> Object {
        Object::from_value(value).unwrap()
    }

    fn pod(name: &str, labels: &Value) -> Object {
        object(&json!({"metadata": {"namespace": "ns", "name": name, "labels": labels}}))
    }

    #[test]
    fn every_matching_budget_is_counted_down() {
        let mut budgets = Budgets::default();
        let key = |name: &str| -> Key { ("ns".into(), name.into()) };
        let budget = |allowed: i64, selector: Value| {
            object(&json!({
                "spec": {"selector": selector},
                "status": {"disruptionsAllowed": allowed, "disruptedPods": {"gone": "2026-01-01T00:00:00Z"}},
            }))
        };
        budgets.set(&key("two"), Some(&budget(2, json!({"matchLabels": {"app": "x"}}))));
        budgets.set(&key("empty"), Some(&budget(0, json!({"matchLabels": {}, "matchExpressions": []}))));
        budgets.set(&key("none"), Some(&budget(0, Value::Null)));
        let x = json!({"app": "x"});
        let mut allowance = Allowance::default();
        assert!(!budgets.violated(&pod("gone", &x), &mut allowance));
        assert!(!budgets.violated(&pod("a", &x), &mut allowance));
        assert!(!budgets.violated(&pod("b", &x), &mut allowance));
        assert!(budgets.violated(&pod("c", &x), &mut allowance));
        assert!(!budgets.violated(&pod("d", &json!({"app": "y"})), &mut allowance));
        // Pods without labels belong to no budget.
        let not_x = json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["x"]}]});
        budgets.set(&key("others"), Some(&budget(0, not_x)));
        assert!(!budgets.violated(&pod("e", &json!({})), &mut Allowance::default()));
        assert!(budgets.violated(&pod("d", &json!({"app": "y"})), &mut Allowance::default()));
        budgets.set(&key("others"), None);
        assert!(!budgets.violated(&pod("d", &json!({"app": "y"})), &mut Allowance::default()));
        budgets.set(&key("all"), Some(&budget(0, json!({}))));
        assert!(!budgets.violated(&pod("d", &json!({"app": "y"})), &mut Allowance::default()));
    }
}
