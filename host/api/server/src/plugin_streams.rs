//! Requests for what plugins say and do at the moment, answered by whoever runs them. Access is that of any subresource: `get` of
//! `plugins/log`, and `create` of `plugins/recording`, which shows all that the plugin is shown, Secrets
//! included, and is therefore not part of reading.

use crate::body::{self, Chain, ResponseBody};
use crate::core::{Core, Target};
use crate::http::{HttpRequest, respond};
use crate::status;
use futures::StreamExt;
use http::Response;
use orlop_apimachinery::{Reason, Status};
use orlop_registry::PluginStream;
use std::sync::Arc;

/// Answers a request, which is authorized already.
pub(crate) async fn stream(
    core: &Arc<Core>,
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
    core.get(&Target { subresource: None, ..*target }, Some(0)).await?;
    let Some(streams) = core.plugin_streams.get() else {
        return Err(Status::failure(Reason::ServiceUnavailable, "this server runs no plugins"));
    };
    let parameters = request.query.firsts();
    let bytes = match stream {
        PluginStream::Log => streams.log(target.name, &parameters)?,
        PluginStream::Recording => streams.record(target.name, &parameters)?,
    };
    let cancel = core.cancel.clone();
    let pieces = bytes.map(Chain::from).take_until(async move { cancel.cancelled().await });
    Ok(respond(200, "text/plain", body::stream(pieces)))
}
