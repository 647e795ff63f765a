//! `admissionregistration.k8s.io/v1`: admission webhooks and CEL admission policies.

pub(crate) mod client_config;
mod conditions;
pub mod expressions;
mod match_resources;
mod mutatingadmissionpolicies;
mod mutatingwebhookconfigurations;
mod policy;
mod policybindings;
mod rules;
mod validatingadmissionpolicies;
mod validatingwebhookconfigurations;
mod webhook;

pub use mutatingadmissionpolicies::wanted as wanted_of_mutation;

use crate::row::{Resource, Subresource};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell};
use serde_json::Value;

const GROUP: &str = "admissionregistration.k8s.io";

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Webhooks", "Webhooks indicates the number of webhooks registered in this configuration")
        .typed("integer"),
    AGE_COLUMN,
];

pub(crate) fn rows() -> Vec<Resource> {
    vec![
        row(
            "mutatingwebhookconfigurations",
            "MutatingWebhookConfiguration",
            mutatingwebhookconfigurations::MutatingWebhookConfigurations,
        ),
        row(
            "validatingwebhookconfigurations",
            "ValidatingWebhookConfiguration",
            validatingwebhookconfigurations::ValidatingWebhookConfigurations,
        ),
        row(
            "validatingadmissionpolicies",
            "ValidatingAdmissionPolicy",
            validatingadmissionpolicies::ValidatingAdmissionPolicies,
        )
        .with([Subresource::status()]),
        row(
            "validatingadmissionpolicybindings",
            "ValidatingAdmissionPolicyBinding",
            policybindings::PolicyBindings { validates: true },
        ),
        row(
            "mutatingadmissionpolicies",
            "MutatingAdmissionPolicy",
            mutatingadmissionpolicies::MutatingAdmissionPolicies,
        ),
        row(
            "mutatingadmissionpolicybindings",
            "MutatingAdmissionPolicyBinding",
            policybindings::PolicyBindings { validates: false },
        ),
    ]
}

fn row(resource: &'static str, kind: &'static str, strategy: impl Strategy) -> Resource {
    let row = Resource::new(GROUP, resource, kind, strategy).cluster();
    Resource { categories: vec!["api-extensions".into()], ..row }
}

fn cells(cx: &Context<'_>, object: &Value) -> Vec<Value> {
    vec![name_cell(object), crate::json::items(object, &["webhooks"]).len().into(), age_cell(cx, object)]
}
