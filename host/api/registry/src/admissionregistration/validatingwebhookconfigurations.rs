//! ValidatingWebhookConfigurations.
//!
//! Source: `SetDefaults_ValidatingWebhook`, `ValidateValidatingWebhookConfiguration`.

use super::{COLUMNS, cells, webhook};
use crate::json::objects;
use crate::{Column, Context, GenerationRule, Strategy};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of validatingwebhookconfigurations.
#[derive(Debug)]
pub(super) struct ValidatingWebhookConfigurations;

impl Strategy for ValidatingWebhookConfigurations {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        let Some(object) = object.as_object_mut() else { return };
        objects(object, "webhooks").for_each(webhook::default);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        webhook::all(object, |_, _, _| ())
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
