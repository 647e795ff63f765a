//! The built-in DNS Service, which releases its IP when a user creates a Service that requests it.

use crate::delete::DeleteRequest;
use crate::write::Writer;
use futures::future::BoxFuture;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_auth::authz::{Attributes, UnionAuthorizer};
use orlop_cacher::status;
use serde_json::Value;

pub const NAMESPACE: &str = "kube-system";

/// The name of the Service and of its EndpointSlice.
pub const NAME: &str = "kube-dns";

/// Marks the Service as served by the nodes, which look for this label.
pub const LABEL: &str = "dns.orlop.dev/answered-by";

/// The field manager of the Service.
pub const FIELD_MANAGER: &str = "kube-apiserver";

/// Whether the nodes' built-in DNS server serves this Service.
pub fn is_own(service: &Value) -> bool {
    let selector = service["spec"]["selector"].as_object();
    service["metadata"]["labels"][LABEL].is_string() && selector.is_none_or(|selector| selector.is_empty())
}

/// Deletes the built-in Service if `new`, an admitted Service that is about to be created, is in the same namespace and
/// requests its IP, and the user may delete it. Returns whether these conditions hold. A dry run deletes nothing.
///
/// The future is boxed because a deletion may in turn write.
pub(crate) fn release_dns_address<'a>(
    writer: &'a Writer,
    authorizer: &'a UnionAuthorizer,
    cx: &'a RequestCx,
    target: &'a Target<'a>,
    new: &'a Value,
    dry_run: bool,
) -> BoxFuture<'a, Result<bool, Status>> {
    Box::pin(async move {
        let target = Target { name: NAME, ..*target };
        if target.namespace != NAMESPACE || is_own(new) {
            return Ok(false);
        }
        let Some(entry) = writer.cache.require(target.row)?.get(&target.key()) else { return Ok(false) };
        let built_in = entry.object().to_value();
        let address = &built_in["spec"]["clusterIP"];
        let asks = new["spec"]["clusterIP"] == *address || new["spec"]["clusterIPs"][0] == *address;
        let deletion = Attributes {
            verb: "delete",
            group: "",
            version: "v1",
            resource: "services",
            subresource: "",
            namespace: NAMESPACE,
            name: NAME,
            path: "",
        };
        if !asks || !is_own(&built_in) || authorizer.require(&cx.user, &deletion).await.is_err() {
            return Ok(false);
        }
        if !dry_run {
            let resource_version = Some(entry.object().meta().resource_version);
            let request = DeleteRequest { resource_version, ..DeleteRequest::default() };
            writer.delete(&RequestCx::new(cx.user.clone(), FIELD_MANAGER), &target, &request).await?;
            writer.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
            let service = &new["metadata"]["name"];
            tracing::info!(%service, user = cx.user.name, "a new Service replaces the built-in DNS Service");
        }
        Ok(true)
    })
}
