//! Generates a password once for each Password object, and keeps it in a Secret of the same name.

use orlop_handlers::{Children, Context, Controller, Meta, Resource, Result, kinds, random_text};
use serde::Deserialize;

const PASSWORD: Resource = Resource::new("secrets.example.org/v1", "Password", "passwords");
const KEY: &str = "password";

#[derive(Deserialize)]
struct Password {
    metadata: Meta,
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    length: usize,
}

orlop_handlers::export_controller!(declare);

fn declare(plugin: &mut Controller) {
    plugin.reconcile(&[PASSWORD], reconcile).owns(&[kinds::SECRET]).status();
}

fn reconcile(password: Password, ctx: &mut Context) -> Result<Children> {
    let name = &password.metadata.name;
    let value = match ctx.child(kinds::SECRET, name)?.and_then(|secret| secret.secret_data(KEY)) {
        Some(existing) => existing,
        None => {
            ctx.event("Generated", "Generated a new password")?;
            random_text(password.spec.length)?.into_bytes()
        }
    };

    ctx.condition("Ready", true, "Generated", "");
    Ok(Some(vec![kinds::SECRET.object(name).with_secret_data(KEY, value)]))
}
