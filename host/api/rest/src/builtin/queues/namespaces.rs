//! Protects the label that makes a queue mandatory for a namespace.

use super::QueueAdmission;
use super::settings::{LABELS, Source, check_queue_name, get};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_batch::QUEUE_LABEL;
use serde_json::Value;

impl QueueAdmission {
    /// The label grants access to a queue, so only someone who may change that queue may set or remove it. A tenant who
    /// may create or edit a namespace could otherwise leave its queue, or enter any other.
    pub(super) async fn admit_namespace(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let (queue, before) =
            (get(new, LABELS, QUEUE_LABEL), old.and_then(|old| get(old, LABELS, QUEUE_LABEL)));
        if queue == before {
            return Ok(());
        }
        if let Some(error) =
            queue.and_then(|it| check_queue_name(it, &Source::root(new).at(LABELS, QUEUE_LABEL)))
        {
            return Err(Status::invalid("", "Namespace", target.name, vec![error]));
        }
        for name in queue.into_iter().chain(before) {
            if !self.administers(cx, name).await {
                let why = format!(
                    "changing the label {QUEUE_LABEL} needs permission to update the BatchQueue {name:?}; ask an administrator"
                );
                return Err(Status::forbidden(&target.row.gvr, target.name, &why));
            }
        }
        if let Some(queue) = queue {
            self.catch_up().await?;
            if self.queues.as_ref().and_then(|all| all.get(queue)).is_none() {
                cx.warn(format!("queue {queue:?} does not exist, so no new pod of this namespace starts until it is created"));
            }
        }
        Ok(())
    }
}
