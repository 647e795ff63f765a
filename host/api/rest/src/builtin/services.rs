//! Behavior that is specific to Services: cluster IPs and node ports.

pub mod allocator;
pub mod dns;
pub(super) mod external_ips;

use crate::hooks::{HookFuture, Reserved, TypeHooks};
use crate::write::Writer;
use allocator::ServiceAllocator;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_auth::authz::UnionAuthorizer;
use orlop_registry::Resource;
use orlop_store::Op;
use serde_json::Value;
use std::sync::Arc;

pub(crate) struct ServiceHooks {
    pub allocator: ServiceAllocator,
    pub authorizer: Arc<UnionAuthorizer>,
}

impl TypeHooks for ServiceHooks {
    fn before_create<'a>(
        &'a self,
        writer: &'a Writer,
        cx: &'a RequestCx,
        target: &'a Target<'a>,
        new: &'a Value,
        dry_run: bool,
    ) -> Option<HookFuture<'a, bool>> {
        Some(dns::release_dns_address(writer, &self.authorizer, cx, target, new, dry_run))
    }

    fn reserve(
        &self,
        row: &Resource,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Option<Box<dyn Reserved>>, Status> {
        Ok(Some(Box::new(self.allocator.reserve(row, new, old)?)))
    }

    fn release_operations(&self, service: &Value) -> Vec<Op> {
        allocator::release_operations(service)
    }

    fn after_delete(&self, row: &Resource, service: &Value) {
        self.allocator.release(row, service);
    }
}
