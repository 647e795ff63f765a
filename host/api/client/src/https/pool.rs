//! The connections to API servers: mostly one, to one of them.

use super::ServerAddress;
use super::connection::{Connection, DialError, Tasks};
use super::servers::Servers;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Most requests and watches on one connection. Servers allow at least 100, ours and upstream 250.
const MAX_STREAMS: usize = 100;
/// A server that has given no good answer for so long is left for another. An election of a new leader takes less.
const UNWELL: Duration = Duration::from_secs(3);
/// Clients that lose the same server at the same time must not all come to the next one at once.
const SPREAD: Duration = Duration::from_millis(200);

/// No server could be reached.
#[derive(Debug)]
pub(super) struct Unreachable {
    /// Why, for each server.
    pub(super) message: String,
    /// Whether another try would end the same way.
    pub(super) is_final: bool,
}

#[derive(Debug)]
pub(super) struct Pool {
    servers: Mutex<Servers>,
    server_name: Option<ServerName<'static>>,
    tls: Mutex<Arc<ClientConfig>>,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// Held by whoever makes a connection, so that all others use that one.
    dialing: tokio::sync::Mutex<()>,
    lost: AtomicBool,
    tasks: Tasks,
}

impl Pool {
    pub(super) fn new(
        servers: Vec<ServerAddress>,
        server_name: Option<ServerName<'static>>,
        tls: &ClientConfig,
        tasks: Tasks,
    ) -> Self {
        Self {
            servers: Mutex::new(Servers::new(servers)),
            server_name,
            tls: Mutex::new(adapted(tls)),
            connections: Mutex::default(),
            dialing: tokio::sync::Mutex::default(),
            lost: AtomicBool::new(false),
            tasks,
        }
    }

    /// New connections use these settings, and new requests use new connections.
    pub(super) fn set_tls(&self, tls: &ClientConfig) {
        *self.tls.lock() = adapted(tls);
        self.connections.lock().clear();
    }

    /// The servers that the cluster names. Connections to others that nobody configured are left.
    pub(super) fn learn(&self, masters: &[ServerAddress]) {
        let mut servers = self.servers.lock();
        servers.learn(masters);
        self.connections.lock().retain(|connection| {
            let known = servers.knows(&connection.address);
            if !known {
                connection.left.cancel();
            }
            known
        });
    }

    /// An open connection that takes one more request.
    fn open(&self, old: bool) -> Option<Arc<Connection>> {
        let mut closed = Vec::new();
        let found = {
            let mut connections = self.connections.lock();
            connections.retain(|connection| {
                let open = !connection.is_closed();
                if !open {
                    closed.push(connection.address.clone());
                }
                open
            });
            // Each request holds the connection that it uses.
            let takes = |c: &&Arc<Connection>| Arc::strong_count(c) <= MAX_STREAMS && (old || !c.is_old());
            connections.iter().find(takes).cloned()
        };
        for address in closed {
            tracing::debug!(server = %address, "lost the connection to an API server");
            self.servers.lock().failed(&address);
            self.lost.store(true, Ordering::Relaxed);
        }
        found
    }

    /// Cancel-safe.
    pub(super) async fn connection(&self) -> Result<Arc<Connection>, Unreachable> {
        if let Some(connection) = self.open(false) {
            return Ok(connection);
        }
        let _turn = self.dialing.lock().await;
        if let Some(connection) = self.open(false) {
            return Ok(connection);
        }
        if self.lost.swap(false, Ordering::Relaxed) {
            tokio::time::sleep(SPREAD.mul_f64(rand::random())).await;
        }
        match self.dial().await {
            Ok(connection) => {
                let mut connections = self.connections.lock();
                // Its requests go on; without any it closes.
                connections.retain(|c| !c.is_old());
                connections.push(connection.clone());
                Ok(connection)
            }
            Err(unreachable) => self.open(true).ok_or(unreachable),
        }
    }

    async fn dial(&self) -> Result<Arc<Connection>, Unreachable> {
        let order = self.servers.lock().order();
        let mut faults: Vec<(ServerAddress, DialError)> = Vec::new();
        for address in order {
            let tls = self.tls.lock().clone();
            let Some(name) = self.server_name.clone().or_else(|| address.server_name()) else { continue };
            match Connection::dial(address.clone(), name, tls, &self.tasks).await {
                Ok(connection) => {
                    tracing::debug!(server = %address, "connected to an API server");
                    self.servers.lock().answered(&address);
                    return Ok(Arc::new(connection));
                }
                Err(error) => {
                    tracing::debug!(server = %address, %error, "an API server could not be reached");
                    self.servers.lock().failed(&address);
                    faults.push((address, error));
                }
            }
        }
        let is_final = faults.iter().all(|(_, error)| error.is_final());
        let faults: Vec<String> =
            faults.iter().map(|(address, error)| format!("{address}: {error}")).collect();
        Err(Unreachable { message: faults.join("; "), is_final })
    }

    /// The server did not answer a request that was made at `begun`, or said that it cannot. It is left where that goes on and there is another.
    pub(super) fn unwell(&self, connection: &Arc<Connection>, begun: Instant) {
        if connection.unwell(begun) < UNWELL {
            return;
        }
        let mut servers = self.servers.lock();
        if servers.has_other(&connection.address) {
            tracing::info!(server = %connection.address, "left an API server that gives no good answers");
            servers.failed(&connection.address);
            drop(servers);
            self.connections.lock().retain(|c| !Arc::ptr_eq(c, connection));
            self.lost.store(true, Ordering::Relaxed);
            connection.left.cancel();
        }
    }
}

/// HTTP/2 only; and each connection shows the certificate of its time: a session that is resumed stands for the one that it
/// began with.
fn adapted(tls: &ClientConfig) -> Arc<ClientConfig> {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    tls.resumption = Resumption::disabled();
    Arc::new(tls)
}
