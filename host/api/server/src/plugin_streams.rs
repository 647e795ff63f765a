//! Streams the live logs and recordings of plugins from the plugin runtime. They are authorized like any subresource:
//! `get` for `plugins/log`, and `create` for `plugins/recording`. A recording contains everything that the plugin sees,
//! including Secrets, so read access is not enough.

use crate::body::{self, Chain, ResponseBody};
use crate::request::HttpRequest;
use crate::response::respond;
use futures::StreamExt;
use http::Response;
use orlop_admission::target::Target;
use orlop_apimachinery::{Reason, Status};
use orlop_cacher::status;
use orlop_client::plugin_streams::PluginStreams;
use orlop_registry::PluginStream;
use orlop_rest::read::Reader;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

/// Serves the `log` and `recording` subresources of plugins.
pub(crate) struct PluginStreamHandler {
    pub(crate) reader: Arc<Reader>,
    /// Set once the plugins run.
    pub(crate) streams: OnceLock<Arc<dyn PluginStreams>>,
    pub(crate) cancel: CancellationToken,
}

/// Handles an authorized request.
pub(crate) async fn stream(
    handler: &PluginStreamHandler,
    request: &HttpRequest,
    target: &Target<'_>,
    stream: PluginStream,
) -> Result<Response<ResponseBody>, Status> {
    let allowed = target.subresource.is_some_and(|sub| match request.method {
        http::Method::GET => sub.verbs.contains(&"get"),
        http::Method::POST => sub.verbs.contains(&"create"),
        _ => false,
    });
    if !allowed {
        return Err(status::method_not_allowed());
    }
    handler.reader.get(&Target { subresource: None, ..*target }, Some(0)).await?;
    let Some(streams) = handler.streams.get() else {
        return Err(Status::failure(Reason::ServiceUnavailable, "this server does not run plugins"));
    };
    let parameters = request.query.firsts();
    let bytes = match stream {
        PluginStream::Log => streams.log(target.name, &parameters)?,
        PluginStream::Recording => streams.record(target.name, &parameters)?,
    };
    let cancel = handler.cancel.clone();
    let pieces = bytes.map(Chain::from).take_until(async move { cancel.cancelled().await });
    Ok(respond(200, "text/plain", body::stream(pieces)))
}
