//! The tunnels that workers behind NAT keep open to this server.
//!
//! A tunnel only replaces the TCP connection. TLS and authorization between this server and the node are unchanged.

use crate::body::{self, ResponseBody};
use crate::request::HttpRequest;
use http::{HeaderValue, Response, StatusCode, header};
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_auth::authz::node_name;
use orlop_tunnel::{PROTOCOL, Tunnel};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// A node has several tunnels if it knows this server by several addresses, or until a broken one times out.
const MAX_PER_NODE: usize = 8;

/// The open tunnels of each node, oldest first. Dropping an entry closes its tunnel.
#[derive(Default)]
pub(crate) struct Tunnels(Mutex<HashMap<String, VecDeque<(Tunnel, DropGuard)>>>);

impl Tunnels {
    /// Returns a node's newest tunnel.
    pub(crate) fn get(&self, node: &str) -> Option<Tunnel> {
        Some(self.0.lock().get(node)?.back()?.0.clone())
    }

    /// Handles the upgrade request of a node.
    pub(crate) fn accept(
        self: Arc<Self>,
        tasks: &Tasks,
        user: &UserInfo,
        mut request: HttpRequest,
    ) -> Result<Response<ResponseBody>, Status> {
        let node = node_name(user)
            .ok_or_else(|| Status::failure(Reason::Forbidden, "only a node can open a tunnel"))?;
        let upgrade = request.upgrade.take().filter(|_| request.header(header::UPGRADE) == Some(PROTOCOL));
        let upgrade =
            upgrade.ok_or_else(|| Status::bad_request(format!("an upgrade to {PROTOCOL} is required")))?;
        let (node, close) = (node.to_owned(), tasks.cancel.child_token());
        tasks.tracker.spawn(close.clone().run_until_cancelled_owned(async move {
            let (tunnel, running) = Tunnel::accept(upgrade.await.ok()?).await.ok()?;
            self.update(&node, Some((tunnel, close.drop_guard())));
            running.await;
            self.update(&node, None);
            Some(())
        }));
        let mut response = Response::new(body::full(Vec::new()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
        Ok(response)
    }

    /// Forgets a node's closed tunnels, and adds a new one.
    fn update(&self, node: &str, new: Option<(Tunnel, DropGuard)>) {
        let mut all = self.0.lock();
        let mut own = all.remove(node).unwrap_or_default();
        own.retain(|(tunnel, _)| !tunnel.is_closed());
        own.extend(new);
        own.drain(..own.len().saturating_sub(MAX_PER_NODE));
        all.extend((!own.is_empty()).then(|| (node.to_owned(), own)));
    }
}
