//! `pods/proxy`, `services/proxy` and `nodes/proxy`: forwards requests to an HTTP server in the cluster, and rewrites
//! its responses as if it were mounted at the path of the subresource.
//!
//! Source: `k8s.io/apimachinery/pkg/util/proxy`. Redirects are returned to the client and never followed.

mod backend;
mod forward;
mod headers;
mod html;
mod links;
mod location;

pub(crate) use backend::{Backend, DialError, Outgoing};
#[cfg(test)]
pub(crate) use forward::answer as relay;
pub(crate) use forward::{Destination, frames, is_upgrade, pipe};
pub(crate) use headers::{back as homeward, onward};

use crate::body::ResponseBody;
use crate::request::HttpRequest;
use crate::tunnels::Tunnels;
use http::Response;
use orlop_admission::chain::AdmissionChain;
use orlop_admission::context::RequestCx;
use orlop_admission::query::clean_path;
use orlop_admission::query::encode_path;
use orlop_admission::target::Target;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::Status;
use orlop_auth::authz::UnionAuthorizer;
use orlop_cacher::cache::WatchCache;
use orlop_pki::NodeTls;
use orlop_rest::read::Reader;
use serde_json::json;
use std::sync::Arc;

/// Forwards requests to pods, Services and nodes.
pub(crate) struct Proxy {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) admission: Arc<AdmissionChain>,
    pub(crate) authorizer: Arc<UnionAuthorizer>,
    /// The TLS configuration for calls to nodes.
    pub(crate) nodes: Option<Arc<NodeTls>>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) tasks: Tasks,
}

/// Handles an authorized request. `rest` is the path after `…/proxy`, with its leading slash.
pub(crate) async fn answer(
    proxy: &Proxy,
    cx: &RequestCx,
    request: HttpRequest,
    target: &Target<'_>,
    rest: &str,
) -> Result<Response<ResponseBody>, Status> {
    let kind = target.subresource.map_or_else(|| target.row.gvk(), |sub| target.row.body_of(sub)).kind;
    proxy
        .admission
        .admit_connect(cx, target, json!({"apiVersion": "v1", "kind": kind, "path": rest}))
        .await?;
    let backend = location::find(proxy, target).await?;
    let base = request.path.strip_suffix(rest).unwrap_or(&request.path).to_owned();
    forward::answer(&proxy.tasks, request, &Destination { backend, base, path: clean_path(rest) }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_below_their_root() {
        for (path, wanted) in [
            ("", ""),
            ("/", "/"),
            ("/a/b", "/a/b"),
            ("/a//b/", "/a/b/"),
            ("/../../api/./v1", "/api/v1"),
            ("/a/../", "/"),
        ] {
            assert_eq!(clean_path(path), wanted, "{path}");
        }
        assert_eq!(encode_path("/a b/ü?#%/x:y@z"), "/a%20b/%C3%BC%3F%23%25/x:y@z");
    }
}
