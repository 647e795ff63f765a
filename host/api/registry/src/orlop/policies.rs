//! `orlop.dev/v1` PluginPolicies and SchedulerProfiles. Whether a spec can be applied depends on the current plugins
//! and configuration files, so that is reported in the status.

use crate::json::{items, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, not_supported};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of both types.
#[derive(Debug)]
pub(crate) struct Policies {
    /// The only allowed name, if the type is a singleton.
    pub(crate) only: Option<&'static str>,
}

impl Strategy for Policies {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let name = text(object, &["metadata", "name"]);
        let other = self.only.filter(|only| *only != name);
        other
            .map(|only| not_supported(&Path::new("metadata").child("name"), name, &[only]))
            .into_iter()
            .collect()
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("State", "Whether the spec is in effect."),
                Column::new("Message", "Why not."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let said =
            |field| items(object, &["status", "conditions"]).first().map_or("", |c| text(c, &[field])).into();
        vec![name_cell(object), said("reason"), said("message"), age_cell(cx, object)]
    }
}
