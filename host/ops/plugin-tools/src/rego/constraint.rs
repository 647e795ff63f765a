//! Reads a Constraint.

use super::RegoError;
use super::files::Document;
use super::program::EnforcementPoint::{self, Audit, Gator, Webhook};
use super::program::{Action, Constraint};
use super::schema::{self, items};
use super::template::Template;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::selector::Selector;
use serde_json::{Value, json};

const ALL_POINTS: [EnforcementPoint; 3] = [Webhook, Audit, Gator];

pub(super) fn read(document: &Document, template: &Template) -> Result<Constraint, RegoError> {
    if document.kind() != template.kind {
        return Err(document.invalid(format!("the template defines the kind {}", template.kind)));
    }

    from_spec(document, &schema::validate(document, &template.schema)?)
}

/// `spec` must have passed its schema.
pub(super) fn from_spec(document: &Document, spec: &Value) -> Result<Constraint, RegoError> {
    for field in ["labelSelector", "namespaceSelector"] {
        if let Some(Err(error)) = spec["match"].get(field).map(Selector::from_label_selector) {
            return Err(document.invalid(format!("invalid {field}: {error}")));
        }
    }

    Ok(Constraint {
        name: document.name().to_owned(),
        criteria: document.decode(&spec["match"])?,
        parameters: spec.get("parameters").cloned().unwrap_or(json!({})),
        actions: actions(document, spec)?,
    })
}

fn actions(document: &Document, spec: &Value) -> Result<Vec<(EnforcementPoint, Action)>, RegoError> {
    let scoped = items(&spec["scopedEnforcementActions"]);
    if (spec["enforcementAction"] == "scoped") == scoped.is_empty() {
        return Err(
            document.invalid("`enforcementAction: scoped` and `scopedEnforcementActions` require each other")
        );
    }
    if scoped.is_empty() {
        let action = document.decode(&spec["enforcementAction"])?;
        return Ok(ALL_POINTS.map(|point| (point, action)).into());
    }

    let mut actions = Vec::new();
    for entry in scoped {
        let action = document.decode(&entry["action"])?;
        for point in items(&entry["enforcementPoints"]) {
            let points: &[_] = match text(point, "/name") {
                // No ValidatingAdmissionPolicy is generated, so the plugin takes its place.
                "validation.gatekeeper.sh" | "vap.k8s.io" => &[Webhook],
                "audit.gatekeeper.sh" => &[Audit],
                "gator.gatekeeper.sh" => &[Gator],
                _ => &ALL_POINTS,
            };
            actions.extend(points.iter().map(|point| (*point, action)));
        }
    }
    Ok(actions)
}
