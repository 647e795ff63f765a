//! Records an event that explains which traffic a deny-all NetworkPolicy still allows. The nodes enforce policies on
//! their own.

use orlop_sdk::controller::{Controller, Event, Item, Object, Plan, Write};
use serde_json::Value;

/// How long a policy counts as new, in milliseconds.
const NEW: i64 = 60_000;

/// The plugin; it has no configuration.
pub struct NetworkPolicy;

impl Controller for NetworkPolicy {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let Ok(Some(policy)) = item.object::<Object<Value>>() else { return Plan::default() };
        let types = policy.spec["policyTypes"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_lowercase);
        let closed =
            types.filter(|direction| policy.spec[direction][0].is_null()).collect::<Vec<_>>().join(" or ");
        // Without a memo, assume that an old policy got its event before a restart.
        let is_news = item.memo.as_str().map_or(now - policy.metadata.created() < NEW, |told| told != closed);
        let message = format!(
            "This policy allows its pods no {closed}. Traffic between a pod and its own node, including \
             probes and DNS, is still allowed, and host-network pods are not affected"
        );
        let event =
            (is_news && !closed.is_empty()).then(|| Write::event(Event::normal("DeniesAll", message)));
        Plan { memo: closed.into(), ..Plan::writes(Vec::from_iter(event)) }
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("network_policy/manifest.json");
