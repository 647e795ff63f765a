//! Reads a Constraint.

use super::RegoError;
use super::files::Document;
use super::program::EnforcementPoint::{self, Audit, Gator, Webhook};
use super::program::{Action, Constraint, Match};
use super::schema;
use super::template::Template;
use crate::golden::format::present;
use orlop_apimachinery::selector::Selector;
use serde::Deserialize;
use serde_json::{Value, json};

const ALL_POINTS: [EnforcementPoint; 3] = [Webhook, Audit, Gator];

/// The `spec` of a Constraint that has passed its schema.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) enforcement_action: Enforcement,
    #[serde(default)]
    pub(super) scoped_enforcement_actions: Vec<ScopedAction>,
    #[serde(rename = "match")]
    pub(super) criteria: Match,
    #[serde(default, deserialize_with = "present")]
    pub(super) parameters: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Enforcement {
    /// `scopedEnforcementActions` has the actions.
    Scoped,
    #[serde(untagged)]
    Everywhere(Action),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ScopedAction {
    action: Action,
    enforcement_points: Vec<NamedPoint>,
}

#[derive(Deserialize)]
struct NamedPoint {
    name: String,
}

pub(super) fn read(document: &Document, template: &Template) -> Result<Constraint, RegoError> {
    if document.kind() != template.kind {
        return Err(document.invalid(format!("the template defines the kind {}", template.kind)));
    }

    from_spec(document, schema::validate(document, &template.schema)?)
}

pub(super) fn from_spec(document: &Document, spec: Spec) -> Result<Constraint, RegoError> {
    let Match { label_selector, namespace_selector, .. } = &spec.criteria;
    for (field, selector) in [("labelSelector", label_selector), ("namespaceSelector", namespace_selector)] {
        if let Some(Err(error)) = selector.as_ref().map(Selector::from_label_selector) {
            return Err(document.invalid(format!("invalid {field}: {error}")));
        }
    }

    Ok(Constraint {
        name: document.name().to_owned(),
        actions: actions(document, &spec)?,
        criteria: spec.criteria,
        parameters: spec.parameters.unwrap_or_else(|| json!({})),
    })
}

fn actions(document: &Document, spec: &Spec) -> Result<Vec<(EnforcementPoint, Action)>, RegoError> {
    let scoped = &spec.scoped_enforcement_actions;
    if matches!(spec.enforcement_action, Enforcement::Scoped) == scoped.is_empty() {
        return Err(
            document.invalid("`enforcementAction: scoped` and `scopedEnforcementActions` require each other")
        );
    }
    if let Enforcement::Everywhere(action) = spec.enforcement_action {
        return Ok(ALL_POINTS.map(|point| (point, action)).into());
    }

    let mut actions = Vec::new();
    for entry in scoped {
        for point in &entry.enforcement_points {
            let points: &[_] = match point.name.as_str() {
                // No ValidatingAdmissionPolicy is generated, so the plugin takes its place.
                "validation.gatekeeper.sh" | "vap.k8s.io" => &[Webhook],
                "audit.gatekeeper.sh" => &[Audit],
                "gator.gatekeeper.sh" => &[Gator],
                _ => &ALL_POINTS,
            };
            actions.extend(points.iter().map(|point| (*point, entry.action)));
        }
    }
    Ok(actions)
}
