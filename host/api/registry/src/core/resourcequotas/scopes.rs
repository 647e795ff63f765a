//! Scopes: which pods or PersistentVolumeClaims a quota counts.

use super::amounts;
use crate::at;
use crate::core::pod_spec::resources::qos_class;
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::selector::{Operator, Requirement};
use orlop_apimachinery::status::{Cause, MAX_CAUSES};
use serde_json::Value;
use std::collections::BTreeSet;

const SCOPES: [&str; 7] = [
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
];
const OPPOSITES: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
const COMPUTE: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// The properties of an object that scopes match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Facts {
    Pod(PodFacts),
    /// The current, requested and target VolumeAttributesClasses of a PersistentVolumeClaim.
    Claim(BTreeSet<String>),
}

impl Facts {
    pub(super) fn of_pod(pod: &Value) -> Self {
        Self::Pod(PodFacts::of(pod))
    }

    pub(super) fn of_claim(claim: &Value) -> Self {
        let classes = [
            text(claim, &["spec", "volumeAttributesClassName"]),
            text(claim, &["status", "currentVolumeAttributesClassName"]),
            text(claim, &["status", "modifyVolumeStatus", "targetVolumeAttributesClassName"]),
        ];
        Self::Claim(classes.into_iter().filter(|class| !class.is_empty()).map(str::to_owned).collect())
    }

    fn match_scope(&self, scope: &str, operator: &str, values: &[Value]) -> bool {
        match self {
            Self::Pod(pod) => pod.match_scope(scope, operator, values),
            Self::Claim(_) if scope != "VolumeAttributesClass" => false,
            Self::Claim(classes) if classes.is_empty() => selects(scope, operator, values, ""),
            Self::Claim(classes) => classes.iter().any(|class| selects(scope, operator, values, class)),
        }
    }
}

/// Whether a scope selector matches the name of a class, which is empty for none.
fn selects(scope: &str, operator: &str, values: &[Value], class: &str) -> bool {
    let operator = match operator {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "DoesNotExist" => Operator::DoesNotExist,
        _ => Operator::Exists,
    };
    let values = values.iter().filter_map(Value::as_str).map(str::to_owned).collect();
    let class = Some(class).filter(|class| !class.is_empty());
    Requirement::new(scope, operator, values).is_ok_and(|requirement| requirement.matches(class))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PodFacts {
    is_terminating: bool,
    is_best_effort: bool,
    has_cross_namespace_affinity: bool,
    priority_class: String,
}

impl PodFacts {
    fn of(pod: &Value) -> Self {
        let spec = pod.get("spec").unwrap_or(&Value::Null);
        let terms = ["podAffinity", "podAntiAffinity"].into_iter().flat_map(|kind| {
            let list = |when| items(spec, &["affinity", kind, when]).iter();
            let preferred = list("preferredDuringSchedulingIgnoredDuringExecution");
            list("requiredDuringSchedulingIgnoredDuringExecution")
                .chain(preferred.filter_map(|weighted| weighted.get("podAffinityTerm")))
        });
        let crosses = |term: &Value| {
            !items(term, &["namespaces"]).is_empty()
                || at(term, &["namespaceSelector"]).is_some_and(|s| !s.is_null())
        };
        let deadline = at(spec, &["activeDeadlineSeconds"]).and_then(Value::as_i64);
        Self {
            is_terminating: deadline.is_some_and(|seconds| seconds >= 0),
            is_best_effort: qos_class(spec) == "BestEffort",
            has_cross_namespace_affinity: terms.into_iter().any(crosses),
            priority_class: text(spec, &["priorityClassName"]).to_owned(),
        }
    }

    fn match_scope(&self, scope: &str, operator: &str, values: &[Value]) -> bool {
        match scope {
            "Terminating" => self.is_terminating,
            "NotTerminating" => !self.is_terminating,
            "BestEffort" => self.is_best_effort,
            "NotBestEffort" => !self.is_best_effort,
            "CrossNamespacePodAffinity" => self.has_cross_namespace_affinity,
            "PriorityClass" => selects(scope, operator, values, &self.priority_class),
            _ => false,
        }
    }
}

/// Returns whether an object matches all scopes of a quota. An object without `facts` matches no scope.
pub(super) fn match_all(quota: &Value, facts: Option<&Facts>) -> bool {
    let matches = |scope: &str, operator: &str, values: &[Value]| {
        facts.is_some_and(|facts| facts.match_scope(scope, operator, values))
    };
    let selected =
        |one: &Value| matches(text(one, &["scopeName"]), text(one, &["operator"]), items(one, &["values"]));
    items(quota, &["spec", "scopes"]).iter().all(|s| matches(s.as_str().unwrap_or_default(), "Exists", &[]))
        && items(quota, &["spec", "scopeSelector", "matchExpressions"]).iter().all(selected)
}

pub(super) fn errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let hard = amounts(spec.get("hard"));
    let list = at(spec, &["scopes"]).cloned().unwrap_or_default();
    let here = path.child("scopes");
    let mut all = |path: &Path, name_path: &Path, scopes: &[&str], shown: &Value| {
        // Skip duplicates, because each error quotes the whole list and each scope is compared with every resource.
        let mut seen = BTreeSet::new();
        for scope in scopes.iter().filter(|scope| seen.insert(**scope)) {
            if errors.len() >= MAX_CAUSES {
                break;
            }
            if !SCOPES.contains(scope) {
                let value = if path == name_path { shown.clone() } else { (*scope).into() };
                errors.push(invalid(name_path, value, "unsupported scope"));
            }
            let fits = |name: &str| match *scope {
                "VolumeAttributesClass" => matches!(name, "persistentvolumeclaims" | "requests.storage"),
                "BestEffort" => name == "pods",
                _ => name == "pods" || COMPUTE.contains(&name),
            };
            let unfit = hard.keys().filter(|n| SCOPES.contains(scope) && super::is_standard(n) && !fits(n));
            for _ in unfit.take(MAX_CAUSES) {
                errors.push(invalid(path, shown.clone(), "unsupported scope applied to resource"));
            }
        }
        if OPPOSITES.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope))) {
            errors.push(invalid(path, shown.clone(), "conflicting scopes"));
        }
    };
    let scopes: Vec<&str> = items(spec, &["scopes"]).iter().filter_map(Value::as_str).collect();
    all(&here, &here, &scopes, &list);
    let Some(selector) = spec.get("scopeSelector").filter(|s| !s.is_null()) else { return };
    let here = path.child("scopeSelector").child("matchExpressions");
    let expressions = items(selector, &["matchExpressions"]);
    let scopes: Vec<&str> = expressions.iter().map(|one| text(one, &["scopeName"])).collect();
    all(&here, &here.child("scopeName"), &scopes, selector);
    for one in expressions {
        let (scope, operator) = (text(one, &["scopeName"]), text(one, &["operator"]));
        if !matches!(scope, "PriorityClass" | "VolumeAttributesClass")
            && SCOPES.contains(&scope)
            && operator != "Exists"
        {
            let reason = "must be 'Exist' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.push(invalid(&here.child("operator"), operator, reason));
        }
        let values = items(one, &["values"]);
        match operator {
            "In" | "NotIn" if values.is_empty() => errors.push(required(
                &here.child("values"),
                "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
            )),
            "Exists" | "DoesNotExist" if !values.is_empty() => errors.push(invalid(
                &here.child("values"),
                values.to_vec(),
                "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => errors.push(invalid(&here.child("operator"), other, "not a valid selector operator")),
        }
    }
}
