//! Canary Ingresses, which take a share of the requests for the same rule of another Ingress in their namespace.

use super::Builder;
use super::annotations::{Foreign, classify};
use super::ingress::{HTTP, rules};
use super::nginx::Reader;
use crate::text;
use orlop_apimachinery::Object;
use serde_json::Value;
use std::sync::Arc;

impl Builder<'_> {
    pub(super) fn canary(&mut self, object: &Arc<Object>, ingress: &Value) {
        let annotations = &ingress["metadata"]["annotations"];
        let mut reader = Reader::new(annotations);
        reader.flag("canary");
        let canary = reader.canary(object.namespace(), self.patterns);
        for rule in rules(&ingress["spec"]) {
            let routes = self.table.ports.get_mut(&HTTP).map(|port| &*port.routes.at(rule.host));
            let main = routes.into_iter().flatten().find(|route| {
                route.source.namespace() == object.namespace()
                    && (route.action.path.as_str(), route.when.is_default) == (rule.path, rule.is_default)
            });
            let Some(main) = main.cloned() else {
                let message = format!(
                    "no other Ingress in this namespace has the rule {}{}; the canary has no effect",
                    rule.host, rule.path
                );
                self.findings.warn(object, "InvalidCanary", message);
                continue;
            };
            // The annotations of the main Ingress apply.
            let inherited = &main.source.to_unmanaged_value()["metadata"]["annotations"];
            let mut is_valid = reader.fatal.is_empty();
            let own = annotations.as_object().into_iter().flatten();
            for (key, value) in own.filter(|(key, value)| !reader.was_read(key) && inherited[*key] != **value)
            {
                let Some(foreign) = classify(key, text(value)) else { continue };
                is_valid &= foreign == Foreign::Ignored;
                let effect = if foreign == Foreign::Ignored {
                    "it has no effect"
                } else {
                    "the canary gets no requests"
                };
                self.findings.warn(
                    object,
                    "InvalidCanary",
                    format!("{key} differs from the main Ingress; {effect}"),
                );
            }
            if is_valid
                && let Some(backend) = self.ingress_backend(object, rule.backend, main.action.policy.protocol)
                && main.action.canary.set((canary.clone(), backend)).is_err()
            {
                let message =
                    format!("{}{} already has an older canary; this one has no effect", rule.host, rule.path);
                self.findings.warn(object, "InvalidCanary", message);
            }
        }
        for message in reader.ignored.into_iter().chain(reader.fatal) {
            self.findings.warn(object, "InvalidCanary", message);
        }
    }
}
