//! MutatingWebhookConfigurations.
//!
//! Source: `SetDefaults_MutatingWebhook`, `ValidateMutatingWebhookConfiguration`.

use super::{COLUMNS, cells, webhook};
use crate::json::{objects, set_default};
use crate::{Column, Context, GenerationRule, Strategy};
use orlop_apimachinery::field::{Path, not_supported};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of mutatingwebhookconfigurations.
#[derive(Debug)]
pub(super) struct MutatingWebhookConfigurations;

const REINVOCATION: [&str; 2] = ["IfNeeded", "Never"];

impl Strategy for MutatingWebhookConfigurations {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        let Some(object) = object.as_object_mut() else { return };
        for hook in objects(object, "webhooks") {
            webhook::default(hook);
            set_default(hook, "reinvocationPolicy", "Never");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        webhook::all(object, |hook, path: &Path, errors| {
            let policy = crate::json::text(hook, &["reinvocationPolicy"]);
            if !REINVOCATION.contains(&policy) {
                errors.push(not_supported(&path.child("reinvocationPolicy"), policy, &REINVOCATION));
            }
        })
    }

    fn allow_unconditional_update(&self) -> bool {
        false
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        cells(cx, object)
    }
}
