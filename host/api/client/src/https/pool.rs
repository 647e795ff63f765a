//! The pool of connections to API servers. Usually it holds a single connection.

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

/// Maximum number of concurrent requests and watches on one connection. Servers allow at least 100; Orlop and upstream
/// allow 250.
const MAX_STREAMS: usize = 100;
/// How long a server may keep failing before the client fails over. A leader election takes less time.
const FAILOVER_AFTER: Duration = Duration::from_secs(3);
/// Maximum random delay before reconnecting, so that clients that lose the same server do not all reach the next one at
/// once.
const RECONNECT_JITTER: Duration = Duration::from_millis(200);

/// No server could be reached.
#[derive(Debug)]
pub(super) struct Unreachable {
    /// The error for each server.
    pub(super) message: String,
    /// Whether a retry would fail the same way.
    pub(super) is_final: bool,
}

#[derive(Debug)]
pub(super) struct Pool {
    servers: Mutex<Servers>,
    server_name: Option<ServerName<'static>>,
    tls: Mutex<Arc<ClientConfig>>,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// Held while dialing, so that concurrent callers share the new connection.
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

    /// Sets the masters that the cluster reports. Closes connections to servers that are neither among them nor
    /// configured.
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

    /// Returns an open connection that has capacity for another request.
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
            tokio::time::sleep(RECONNECT_JITTER.mul_f64(rand::random())).await;
        }
        match self.dial().await {
            Ok(connection) => {
                let mut connections = self.connections.lock();
                // An expired connection finishes its requests and then closes.
                connections.retain(|c| !c.is_old());
                connections.push(connection.clone());
                Ok(connection)
            }
            Err(unreachable) => self.open(true).ok_or(unreachable),
        }
    }

    async fn dial(&self) -> Result<Arc<Connection>, Unreachable> {
        let order = self.servers.lock().order();
        let mut errors: Vec<(ServerAddress, DialError)> = Vec::new();
        for address in order {
            let tls = self.tls.lock().clone();
            let Some(name) = self.server_name.clone().or_else(|| address.server_name()) else { continue };
            match Connection::dial(address.clone(), name, tls, &self.tasks).await {
                Ok(connection) => {
                    tracing::debug!(server = %address, "connected to an API server");
                    self.servers.lock().succeeded(&address);
                    return Ok(Arc::new(connection));
                }
                Err(error) => {
                    tracing::debug!(server = %address, %error, "an API server could not be reached");
                    self.servers.lock().failed(&address);
                    errors.push((address, error));
                }
            }
        }
        let is_final = errors.iter().all(|(_, error)| error.is_final());
        let errors: Vec<String> =
            errors.iter().map(|(address, error)| format!("{address}: {error}")).collect();
        Err(Unreachable { message: errors.join("; "), is_final })
    }

    /// Records that a request made at `begun` got no response or an unavailable status. Fails over if that persists and
    /// another server is available.
    pub(super) fn record_failure(&self, connection: &Arc<Connection>, begun: Instant) {
        if connection.record_failure(begun) < FAILOVER_AFTER {
            return;
        }
        let mut servers = self.servers.lock();
        if servers.has_other(&connection.address) {
            tracing::info!(server = %connection.address, "failing over from an unhealthy API server");
            servers.abandoned(&connection.address);
            drop(servers);
            self.connections.lock().retain(|c| !Arc::ptr_eq(c, connection));
            self.lost.store(true, Ordering::Relaxed);
            connection.left.cancel();
        }
    }
}

/// Restricts the settings to HTTP/2 and disables session resumption. A resumed session would keep the identity of its
/// original certificate instead of presenting the current one.
fn adapted(tls: &ClientConfig) -> Arc<ClientConfig> {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    tls.resumption = Resumption::disabled();
    Arc::new(tls)
}
