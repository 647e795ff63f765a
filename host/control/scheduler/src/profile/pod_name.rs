//! Sends the pod's name to a plugin once it has read it.
//!
//! The name gives each pod its own class, so no plugin gets it unless it declares or reads it.

use super::{Definitions, Failed, Loaded};
use crate::class::Class;
use crate::projection::Projection;

/// The pod field that a plugin gets on demand.
pub const POD_NAME: &str = "metadata.name";

impl Loaded {
    pub(super) fn add_pod_name(&mut self) {
        if !self.projection.touches(POD_NAME) {
            self.descriptor.pod_fields.push(POD_NAME.to_owned());
            self.projection = Projection::new(self.descriptor.pod_fields.iter().map(String::as_str));
        }
    }
}

/// Must be called after a class was evaluated. Returns whether it must be evaluated again, with the name.
///
/// # Errors
/// [`Failed`] if the pod must first be defined again; see [`Definitions::is_outdated`].
pub(super) fn provide_name(
    plugins: &mut [Loaded],
    definitions: &mut Definitions,
    mut class: Option<&mut Class>,
) -> Result<bool, Failed> {
    let mut reader = None;
    for (at, loaded) in plugins.iter_mut().enumerate().filter(|(_, loaded)| loaded.judges()) {
        if !loaded.enabled.plugin.take_name_request() {
            continue;
        }
        loaded.add_pod_name();

        if let Some(class) = &mut class {
            loaded.release(&class.answers[at]);
            class.answers[at].clear();
            class.invalidate_totals();
        }
        reader = Some(loaded.descriptor.name.clone());
    }
    let Some(plugin) = reader else { return Ok(false) };

    definitions.add_pod_name(plugins);
    if !definitions.is_outdated() {
        return Ok(true);
    }
    Err(Failed { message: format!("plugin {plugin:?} needs the pod's name; trying again"), plugin })
}
