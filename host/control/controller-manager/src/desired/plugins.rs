//! Reads a Plugin from the API server. A controller that is not running may still exist, so the manager cannot tell.

use crate::apply::failure;
use crate::controller::Controller;
use crate::filter::Filter;
use crate::plan::{Failure, Op};
use orlop_apimachinery::Object;
use orlop_apimachinery::user::PLUGIN_PREFIX;
use orlop_types::resources::PLUGINS;
use std::sync::Arc;

/// Returns the Plugin that acts as `user`. A get could not tell a missing object from a kind that is not served.
pub(super) async fn get(controller: &Controller, user: &str) -> Result<Option<Arc<Object>>, Failure> {
    let Some(name) = user.strip_prefix(PLUGIN_PREFIX) else { return Ok(None) };

    let list = controller
        .cluster_caches
        .live(&PLUGINS, "")
        .list_matching(&Filter::named("", name).list_options())
        .await;
    let list = list.map_err(|error| failure(Op::Patch, "children", &error))?;
    Ok(list.into_iter().find(|plugin| plugin.name() == name))
}
