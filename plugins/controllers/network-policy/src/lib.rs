//! Says what a NetworkPolicy that denies everything leaves open. The nodes enforce policies by themselves.

use orlop_sdk::controller::{Controller, Event, Item, Object, Plan, Write};
use serde_json::Value;

/// For so many milliseconds a policy is new.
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
        // Without a memo, an old one was told of before a restart.
        let is_news = item.memo.as_str().map_or(now - policy.metadata.created() < NEW, |told| told != closed);
        let message = format!(
            "It allows its pods no {closed}. No node is cut off: probes, DNS and all else between a pod and its own \
             node go on, and pods in the host's network are not affected"
        );
        let event =
            (is_news && !closed.is_empty()).then(|| Write::event(Event::normal("DeniesAll", message)));
        Plan { memo: closed.into(), ..Plan::writes(Vec::from_iter(event)) }
    }
}

orlop_sdk::export_controller!(NetworkPolicy);
