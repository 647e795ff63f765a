//! Selects the handler of an authorized request.
//!
//! Requests for resources go to one dispatcher, because types come and go while the server runs. All other paths are served by an
//! `axum::Router` (see `info`). The dispatcher is not a fallback route of that router, because it sends cached objects as a chain of
//! buffers, whereas axum's bodies yield one buffer at a time.

use crate::aggregation::{self, Aggregation};
use crate::body::{self, ResponseBody};
use crate::filters::request_info::RequestInfo;
use crate::handlers::{self, ResourceHandler};
use crate::host_paths::{self, HostPaths};
use crate::path::Route;
use crate::request::HttpRequest;
use http::Response;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use orlop_admission::context::RequestCx;
use orlop_apimachinery::Status;
use orlop_apimachinery::node_network::TUNNEL_PATH;
use std::sync::{Arc, OnceLock};

/// The handlers behind the pipeline.
pub(crate) struct Routes {
    pub(crate) aggregation: Arc<Aggregation>,
    pub(crate) resources: ResourceHandler,
    /// Serves `/orlop/`, once it is set.
    pub(crate) host_paths: OnceLock<Arc<dyn HostPaths>>,
    /// Serves all other paths that are not resources.
    pub(crate) info: TowerToHyperService<axum::Router>,
}

impl Routes {
    pub(crate) async fn handle(
        &self,
        cx: &RequestCx,
        request: HttpRequest,
        info: &RequestInfo,
    ) -> Result<Response<ResponseBody>, Status> {
        let remote = match &info.route {
            Route::Resource(path) => self.aggregation.remote(&path.group, &path.version),
            Route::Other => self.aggregation.of_path(&info.path),
        };
        if let Some(remote) = remote {
            return aggregation::answer(&self.aggregation, cx, request, &remote).await;
        }
        match &info.route {
            Route::Resource(path) => {
                handlers::resource(&self.resources, cx, request, path, info.effective_verb()).await
            }
            Route::Other if info.path == TUNNEL_PATH => {
                let proxy = &self.resources.proxy;
                proxy.tunnels.clone().accept(&proxy.tasks, &cx.user, request)
            }
            Route::Other if info.path.starts_with("/orlop/") => {
                host_paths::answer(self.host_paths.get(), &cx.user, request).await
            }
            Route::Other => {
                let Ok(response) = self.info.call(request.for_router()?).await;
                Ok(response.map(body::from_axum))
            }
        }
    }
}
