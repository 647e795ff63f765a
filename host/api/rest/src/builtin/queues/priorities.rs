//! Enforces a queue's `priorityClasses`.

use super::QueueAdmission;
use super::settings::Source;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::json::path::text;

/// Kubernetes reserves the prefix for its two built-in classes.
pub(super) fn is_system_class(name: &str) -> bool {
    name.starts_with("system-")
}

/// Returns the PriorityClass of a pod or a pod template.
pub(super) fn class_of<'v>(pod: &Source<'v>) -> Option<&'v str> {
    Some(text(pod.object, &["spec", "priorityClassName"])).filter(|name| !name.is_empty())
}

impl QueueAdmission {
    /// Rejects a PriorityClass that the queue does not allow.
    pub(super) fn check_priority(&self, target: &Target<'_>, queue: &str, class: &str) -> Result<(), Status> {
        let listed = self.ancestry(queue)?.into_iter().find_map(|spec| spec.priority_classes);
        let listed = listed.unwrap_or_default();

        // Admission has already given the default class to a pod that named none.
        if listed.iter().any(|name| name == class) || self.is_default_class(class) {
            return Ok(());
        }

        let alternative = match listed.as_slice() {
            [] => "ask an administrator to list it in the queue's spec.priorityClasses".to_owned(),
            _ => format!("use one of: {}", listed.join(", ")),
        };
        let reason = format!(
            "queue {queue:?} does not allow the PriorityClass {class:?}; remove priorityClassName, or {alternative}"
        );
        Err(Status::forbidden(&target.row.gvr, target.name, &reason))
    }

    fn is_default_class(&self, name: &str) -> bool {
        let class = self.priority_classes.as_ref().and_then(|all| all.get(name));
        class.is_some_and(|class| class.object().value_at("globalDefault") == true)
    }
}
