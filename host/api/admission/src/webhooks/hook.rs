//! One webhook, as its configuration describes it.

use super::review::Version;
use crate::policies::Conditions;
use crate::rule::Rule;
use crate::webhook_client::HookClient;
use orlop_apimachinery::Selector;
use orlop_cel::Env;
use orlop_registry::at;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Where a stored configuration says nothing.
const TIMEOUT: u64 = 10;

/// See the module.
pub(crate) struct Hook {
    pub(super) configuration: Box<str>,
    pub(super) name: Box<str>,
    pub(super) rules: Vec<Rule>,
    /// Whether requests for the same objects in other versions count.
    pub(super) is_equivalent: bool,
    pub(super) namespaces: Selector,
    pub(super) objects: Selector,
    pub(super) ignores_failure: bool,
    pub(super) has_side_effects: bool,
    /// Whether it is asked again where somebody changed the object after it.
    pub(super) is_reinvoked: bool,
    pub(super) timeout: Duration,
    pub(super) version: Option<Version>,
    /// `matchConditions`, and what they may name.
    pub(super) conditions: Option<(Conditions, Env)>,
    /// The other side, or why there is none.
    pub(super) client: Result<HookClient, String>,
}

impl Hook {
    /// The webhooks of a configuration, in its order.
    pub(super) fn all(configuration: &str, object: &Value) -> Vec<Arc<Self>> {
        let hooks = at(object, &["webhooks"]).and_then(Value::as_array).into_iter().flatten();
        hooks.map(|hook| Arc::new(Self::read(configuration, hook))).collect()
    }

    fn read(configuration: &str, hook: &Value) -> Self {
        let text = |key: &str| hook.get(key).and_then(Value::as_str).unwrap_or_default();
        let list = |key: &str| hook.get(key).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let selector = |key: &str| match hook.get(key).filter(|s| !s.is_null()) {
            // One that cannot be read is refused before it is stored.
            Some(selector) => Selector::from_label_selector(selector).unwrap_or_default(),
            None => Selector::everything(),
        };
        let timeout = hook.get("timeoutSeconds").and_then(Value::as_u64).unwrap_or(TIMEOUT);
        Self {
            configuration: configuration.into(),
            name: text("name").into(),
            rules: list("rules").iter().map(Rule::read).collect(),
            is_equivalent: text("matchPolicy") != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            ignores_failure: text("failurePolicy") == "Ignore",
            has_side_effects: !matches!(text("sideEffects"), "None" | "NoneOnDryRun"),
            is_reinvoked: text("reinvocationPolicy") == "IfNeeded",
            timeout: Duration::from_secs(timeout),
            version: list("admissionReviewVersions").iter().find_map(|v| Version::named(v.as_str()?)),
            conditions: Conditions::of_webhook(hook),
            client: HookClient::read(hook.get("clientConfig").unwrap_or(&Value::Null)),
        }
    }
}
