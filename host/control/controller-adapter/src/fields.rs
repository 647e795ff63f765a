//! Lets two revisions of a controller share one request although their inputs declare different `fields`. The request
//! has the fields of both, and each revision receives only its own.

use orlop_apimachinery::Object;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::declaration::Input;
use orlop_controller_manager::simulation::project_input;
use serde_json::Value;

/// Returns the first part of the candidate's declaration that the active revision's requests cannot provide. A shadow is
/// compared on the active revision's keys, so only a canary needs the same watches.
pub fn conflict(active: &Declaration, candidate: &Declaration, has_canary: bool) -> Option<&'static str> {
    let selections = |declaration: &Declaration| -> Vec<Input> {
        declaration.inputs.iter().map(|input| Input { fields: Vec::new(), ..input.clone() }).collect()
    };
    let (a, b) = (active, candidate);
    let parts = [
        ("name", a.name != b.name),
        ("world", a.is_handler != b.is_handler),
        ("primary", a.primary != b.primary),
        ("primaries", a.primaries != b.primaries),
        ("owns", has_canary && a.owns != b.owns),
        ("live", a.live != b.live),
        ("inputs", selections(a) != selections(b)),
        ("watches", has_canary && a.watches != b.watches),
        ("idle", has_canary && a.idle != b.idle),
        ("start", has_canary && a.start != b.start),
        ("batch", has_canary && a.batch != b.batch),
        ("serviceAccount", has_canary && a.service_account != b.service_account),
        ("eventSource", has_canary && a.event_source != b.event_source),
    ];
    parts.into_iter().find(|(_, differs)| *differs).map(|(part, _)| part)
}

/// Adds the fields that the candidate reads to the active revision's declaration.
pub(super) fn widen(active: &mut Declaration, candidate: &Declaration) {
    for (input, other) in active.inputs.iter_mut().zip(&candidate.inputs) {
        // An empty list stands for whole objects.
        if input.fields.is_empty() || other.fields.is_empty() {
            input.fields.clear();
            continue;
        }
        let missing: Vec<_> =
            other.fields.iter().filter(|field| !input.fields.contains(field)).cloned().collect();
        input.fields.extend(missing);
    }
}

/// The inputs of which a revision declared fewer fields than its requests have.
pub(super) struct Narrowing(Vec<Input>);

impl Narrowing {
    /// Compares a revision's own declaration with the one by which requests are built.
    pub(super) fn new(own: &Declaration, shared: &Declaration) -> Self {
        let inputs = own.inputs.iter().zip(&shared.inputs);
        let narrower = inputs.filter(|(own, shared)| {
            own.fields != shared.fields && !own.fields.is_empty() && !own.resource.is_empty()
        });
        Self(narrower.map(|(own, _)| own.clone()).collect())
    }

    /// Returns the request without the fields that the revision did not declare, or `None` if it declared all.
    pub(super) fn apply(&self, request: &[u8]) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return None;
        }
        let mut request: Value = serde_json::from_slice(request).ok()?;
        for item in request.get_mut("items")?.as_array_mut()? {
            for input in &self.0 {
                let objects = item.get_mut("inputs").and_then(|inputs| inputs.get_mut(&input.name));
                for object in objects.and_then(Value::as_array_mut).into_iter().flatten() {
                    let parsed = Object::from_value(object);
                    *object = parsed.map(|parsed| project_input(&input.fields, &parsed)).unwrap_or_default();
                }
            }
        }
        Some(request.to_string().into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn declaration(fields: &[&str], changed: &[&str]) -> Declaration {
        let watch =
            json!({ "apiVersion": "v1", "resource": "pods", "keys": [{ "by": "self" }], "changed": changed });
        let input = json!({ "name": "pods", "apiVersion": "v1", "resource": "pods", "by": "namespace", "fields": fields });
        let primary = json!({ "apiVersion": "v1", "resource": "pods" });
        Declaration::parse(&json!({ "name": "c", "primary": primary, "watches": [watch], "inputs": [input] }))
            .unwrap()
    }

    #[test]
    fn each_revision_receives_only_the_fields_that_it_declared() {
        let active = declaration(&["spec.nodeName"], &[]);
        let candidate = declaration(&["status.phase"], &["status.phase"]);
        assert_eq!(conflict(&active, &candidate, false), None);
        assert_eq!(conflict(&active, &candidate, true), Some("watches"));
        assert_eq!(
            conflict(&active, &Declaration { inputs: Vec::new(), ..active.clone() }, false),
            Some("inputs")
        );

        let mut shared = active.clone();
        widen(&mut shared, &candidate);
        assert_eq!(shared.inputs[0].fields, ["spec.nodeName", "status.phase"]);
        let request = |pod: Value| json!({ "now": 7, "items": [{ "key": { "name": "k" }, "inputs": { "pods": [pod] } }] });
        let (metadata, spec, status) =
            (json!({ "name": "p" }), json!({ "nodeName": "a" }), json!({ "phase": "Running" }));
        let wide = request(json!({ "metadata": metadata, "spec": spec, "status": status })).to_string();
        let received = |own: &Declaration, shared: &Declaration| {
            Narrowing::new(own, shared)
                .apply(wide.as_bytes())
                .map(|text| serde_json::from_slice::<Value>(&text).unwrap())
        };
        assert_eq!(received(&active, &shared), Some(request(json!({ "metadata": metadata, "spec": spec }))));
        assert_eq!(
            received(&candidate, &shared),
            Some(request(json!({ "metadata": metadata, "status": status })))
        );
        assert_eq!(received(&shared, &shared), None);

        let whole = declaration(&[], &[]);
        widen(&mut shared, &whole);
        assert_eq!((&shared, received(&whole, &shared)), (&whole, None));
        assert!(received(&active, &shared).is_some());
    }
}
