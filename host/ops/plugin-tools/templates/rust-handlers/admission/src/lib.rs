//! Adds the label `{{name}}` to pods that lack it, and denies pods whose label is empty.

use orlop_handlers::{Admission, AdmissionContext, Object, Result, kinds};
use serde::Deserialize;

const LABEL: &str = "{{name}}";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Settings {
    default: Option<String>,
}

orlop_handlers::export_admission!(declare);

fn declare(plugin: &mut Admission<Settings>) {
    plugin.mutate(&[kinds::POD], add_label);
    plugin.validate(&[kinds::POD], check_label);
}

fn add_label(pod: &mut Object, ctx: &mut AdmissionContext<Settings>) -> Result {
    if pod.label(LABEL).is_none() {
        pod.set_label(LABEL, ctx.config.default.as_deref().unwrap_or("nobody"));
    }
    Ok(())
}

fn check_label(pod: Object, ctx: &mut AdmissionContext<Settings>) -> Result {
    if pod.label(LABEL) == Some("") {
        ctx.deny(format!("the label {LABEL} must not be empty"));
    }
    Ok(())
}
