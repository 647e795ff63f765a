//! Gives every namespace with the label `{{name}}` a ConfigMap that holds the label's value.

use orlop_handlers::{Children, Context, Controller, Object, Result, json, kinds};

const NAME: &str = "{{name}}";

orlop_handlers::export_controller!(declare);

fn declare(plugin: &mut Controller) {
    plugin.reconcile(&[kinds::NAMESPACE], reconcile).owns(&[kinds::CONFIG_MAP]);
}

/// Returns the children that should exist. The host creates, updates and deletes them.
fn reconcile(namespace: Object, _ctx: &mut Context) -> Result<Children> {
    let mut children = Vec::new();
    if let Some(value) = namespace.label(NAME) {
        let note = kinds::CONFIG_MAP.object(NAME).in_namespace(namespace.name());
        children.push(note.with("data", json!({ "value": value })));
    }
    Ok(Some(children))
}
