//! Policy bindings: where a policy applies, with which parameters and actions.

use super::matched::Matched;
use orlop_apimachinery::Selector;
use orlop_registry::at;
use serde_json::Value;

/// The action for a failed validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Deny,
    Warn,
    Audit,
}

/// Selects the parameter objects of a policy.
pub(super) struct ParamRef {
    pub(super) name: Box<str>,
    pub(super) namespace: Box<str>,
    pub(super) selector: Option<Selector>,
    pub(super) must_exist: bool,
}

/// A parsed policy binding.
pub(super) struct Binding {
    pub(super) name: Box<str>,
    pub(super) policy: Box<str>,
    pub(super) params: Option<ParamRef>,
    /// `None` matches everything that the policy matches.
    pub(super) matched: Option<Matched>,
    pub(super) actions: Vec<Action>,
}

impl Binding {
    pub(super) fn read(name: &str, object: &Value) -> Self {
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let text = |path: &[&str]| at(spec, path).and_then(Value::as_str).unwrap_or_default();
        let some = |key: &str| spec.get(key).filter(|value| !value.is_null());
        let params = some("paramRef").map(|reference| ParamRef {
            name: text(&["paramRef", "name"]).into(),
            namespace: text(&["paramRef", "namespace"]).into(),
            selector: reference
                .get("selector")
                .filter(|selector| !selector.is_null())
                .map(|selector| Selector::from_label_selector(selector).unwrap_or_default()),
            must_exist: text(&["paramRef", "parameterNotFoundAction"]) == "Deny",
        });
        let actions = spec.get("validationActions").and_then(Value::as_array).into_iter().flatten();
        let actions = actions.filter_map(|action| match action.as_str()? {
            "Deny" => Some(Action::Deny),
            "Warn" => Some(Action::Warn),
            "Audit" => Some(Action::Audit),
            _ => None,
        });
        Self {
            name: name.into(),
            policy: text(&["policyName"]).into(),
            params,
            matched: some("matchResources").map(Matched::read),
            actions: actions.collect(),
        }
    }
}
