//! Recounts the usage of a ResourceQuota when its status is written.

use crate::hooks::{HookFuture, TypeHooks, Update};
use orlop_admission::change::Part;
use orlop_admission::quota::{NamespaceLock, Quotas};
use serde_json::Value;
use std::sync::Arc;

pub(crate) struct ResourceQuotaHooks(pub Arc<Quotas>);

impl TypeHooks for ResourceQuotaHooks {
    fn before_update<'a>(
        &'a self,
        update: Update<'a>,
        new: &'a mut Value,
    ) -> Option<HookFuture<'a, Option<NamespaceLock>>> {
        if update.part != Part::Status {
            return None;
        }
        Some(Box::pin(async move { self.0.count_quota(update.target, update.revision, new).await.map(Some) }))
    }
}
