//! One webhook, as its configuration describes it.

use super::review::Version;
use crate::policies::Conditions;
use crate::rule::Rule;
use crate::webhook_client::{ClientConfigError, HookClient};
use orlop_apimachinery::Selector;
use orlop_cel::Env;
use orlop_registry::at;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// The default of `timeoutSeconds`.
const TIMEOUT: u64 = 10;

/// A parsed webhook.
pub(crate) struct Hook {
    pub(super) configuration: Box<str>,
    pub(super) name: Box<str>,
    pub(super) rules: Vec<Rule>,
    /// Whether it also matches requests for other versions of the same resource.
    pub(super) is_equivalent: bool,
    pub(super) namespaces: Selector,
    pub(super) objects: Selector,
    pub(super) ignores_failure: bool,
    pub(super) has_side_effects: bool,
    /// Whether it is reinvoked if a later step changes the object.
    pub(super) is_reinvoked: bool,
    pub(super) timeout: Duration,
    pub(super) version: Option<Version>,
    /// The compiled `matchConditions`, and their CEL environment.
    pub(super) conditions: Option<(Conditions, Env)>,
    /// The client, or why it could not be created.
    pub(super) client: Result<HookClient, ClientConfigError>,
}

impl Hook {
    /// Parses the webhooks of a configuration, in order.
    pub(super) fn all(configuration: &str, object: &Value) -> Vec<Arc<Self>> {
        let hooks = at(object, &["webhooks"]).and_then(Value::as_array).into_iter().flatten();
        hooks.map(|hook| Arc::new(Self::read(configuration, hook))).collect()
    }

    fn read(configuration: &str, hook: &Value) -> Self {
        let text = |key: &str| hook.get(key).and_then(Value::as_str).unwrap_or_default();
        let list = |key: &str| hook.get(key).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let selector = |key: &str| match hook.get(key).filter(|s| !s.is_null()) {
            // Validation rejects an invalid selector before it is stored.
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
