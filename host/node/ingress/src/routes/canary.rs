//! Canary Ingresses, which take a share of the requests for the same rule of another Ingress in their namespace.

use super::Builder;
use super::annotations::{Foreign, classify};
use super::ingress::{HTTP, HTTPS, rules};
use super::nginx::Reader;
use crate::table::Route;
use crate::views::{Annotations, Decoded, IngressView};
use orlop_apimachinery::Object;
use std::collections::HashMap;
use std::sync::Arc;

/// What a canary's rule must have in common with the main Ingress's.
#[derive(PartialEq, Eq, Hash)]
struct RuleKey {
    namespace: String,
    host: String,
    path: String,
    is_default: bool,
}

impl Builder<'_> {
    /// Attaches the canaries, oldest first, to the rules of the `main` Ingresses, which the table already has.
    pub(super) fn canaries(&mut self, canaries: &[&Decoded<IngressView>], main: &[&Decoded<IngressView>]) {
        if canaries.is_empty() {
            return;
        }

        let annotations: HashMap<_, _> = main
            .iter()
            .map(|(object, it)| ((object.namespace(), object.name()), &it.metadata.annotations))
            .collect();

        let mut main_rules = HashMap::new();
        for number in [HTTPS, HTTP] {
            let Some(port) = self.table.ports.get_mut(&number) else { continue };
            port.sort();
            for (host, routes) in port.routes.iter() {
                for route in routes {
                    let key = RuleKey {
                        namespace: route.source.namespace().to_owned(),
                        host: host.clone(),
                        path: route.action.path.clone(),
                        is_default: route.when.is_default,
                    };
                    if let Some(inherited) = annotations.get(&(route.source.namespace(), route.source.name()))
                    {
                        main_rules.entry(key).or_insert_with(|| (route.clone(), *inherited));
                    }
                }
            }
        }

        for (object, ingress) in canaries {
            self.canary(object, ingress, &main_rules);
        }
    }

    fn canary(
        &mut self,
        object: &Arc<Object>,
        ingress: &IngressView,
        main_rules: &HashMap<RuleKey, (Route, &Annotations)>,
    ) {
        let annotations = &ingress.metadata.annotations;
        let mut reader = Reader::new(annotations);
        reader.flag("canary");
        let canary = Arc::new(reader.canary(object.namespace(), self.patterns));

        let mut agrees_with = HashMap::new();
        for rule in rules(ingress) {
            let key = RuleKey {
                namespace: object.namespace().to_owned(),
                host: rule.host.to_owned(),
                path: rule.path.to_owned(),
                is_default: rule.is_default,
            };
            let Some((main, inherited)) = main_rules.get(&key) else {
                let message = format!(
                    "no other Ingress in this namespace has the rule {}{}; the canary has no effect",
                    rule.host, rule.path
                );
                self.findings.warn(object, "InvalidCanary", message);
                continue;
            };

            let agrees = *agrees_with
                .entry(main.source.name())
                .or_insert_with(|| self.check_inherited(object, annotations, &reader, inherited));
            if agrees
                && reader.fatal.is_empty()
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

    /// The annotations of the main Ingress apply. Reports those in which the canary differs, and returns whether it can
    /// do without them.
    fn check_inherited(
        &mut self,
        object: &Arc<Object>,
        annotations: &Annotations,
        reader: &Reader<'_>,
        inherited: &Annotations,
    ) -> bool {
        let differs =
            |(key, value): &(&String, &String)| !reader.was_read(key) && inherited.get(*key) != Some(*value);

        let mut agrees = true;
        for (key, value) in annotations.iter().filter(differs) {
            let Some(foreign) = classify(key, value) else { continue };
            let is_harmless = foreign == Foreign::Ignored;
            agrees &= is_harmless;

            let effect = if is_harmless { "it has no effect" } else { "the canary gets no requests" };
            let message = format!("{key} differs from the main Ingress; {effect}");
            self.findings.warn(object, "InvalidCanary", message);
        }
        agrees
    }
}
