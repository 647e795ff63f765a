//! Behavior that is specific to pods.

pub mod binding;
pub(crate) mod eviction;
pub mod standalone;
pub(crate) mod topology;
pub(crate) mod traces;

use crate::hooks::TypeHooks;
use orlop_admission::change::Part;
use orlop_admission::target::Target;
use orlop_apimachinery::{ObjectMeta, Status};
use serde_json::Value;

pub(crate) struct PodHooks;

impl TypeHooks for PodHooks {
    fn after_rename(&self, new: &mut Value) -> Result<(), Status> {
        super::queues::follow_rename(new)
    }

    /// Only a resize can increase the quota usage of an existing pod.
    fn is_limited_by_quota(&self, target: &Target<'_>, _: Part) -> bool {
        target.subresource_name() == "resize"
    }

    fn trace_creation(&self, meta: &ObjectMeta) -> Option<Box<dyn FnOnce() + Send>> {
        let creation = traces::POD_TRACES.begin(meta)?;
        Some(Box::new(move || creation.done()))
    }
}
