//! One client on each master, which writes objects and rows, and keeps trying to create a forbidden pod.

use super::MASTERS;
use super::tightening::Layer;
use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use orlop_tests::Machines;
use parking_lot::Mutex;
use serde_json::{from_value, json};
use std::fs::File;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_millis(400);
/// A master that returns catches up within a fraction of a second.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What the cluster has confirmed.
#[derive(Default)]
pub(super) struct Acknowledged {
    pub(super) config_maps: Vec<String>,
    pub(super) rows: Vec<String>,
    pub(super) denials: usize,
    /// For each master, when its last accepted write was sent.
    last_write: [Option<Instant>; MASTERS as usize],
}

/// The master that receives pods which a change is about to forbid.
struct Probe {
    master: u8,
    layer: Layer,
    is_denied: bool,
}

pub(super) struct Clients {
    acknowledged: Arc<Mutex<Acknowledged>>,
    probe: Arc<Mutex<Option<Probe>>>,
    threads: Vec<JoinHandle<Result<()>>>,
    cancel: CancellationToken,
}

impl Clients {
    pub(super) fn start(machines: &Machines, database: Ipv4Addr) -> Result<Self> {
        let mut clients = Self {
            acknowledged: Arc::default(),
            probe: Arc::default(),
            threads: Vec::new(),
            cancel: CancellationToken::new(),
        };
        let _ = orlop_pki::crypto_provider().install_default();

        for master in 0..MASTERS {
            let netns = File::open(machines.lan().netns(master))?;
            let kubeconfig = Kubeconfig::read_from(machines.data(master).join("admin.kubeconfig"))?;
            let client = Client {
                master,
                database,
                acknowledged: clients.acknowledged.clone(),
                probe: clients.probe.clone(),
            };
            let cancel = clients.cancel.clone();

            clients.threads.push(std::thread::spawn(move || {
                nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET)?;
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(cancel.run_until_cancelled(client.run(kubeconfig))).unwrap_or(Ok(()))
            }));
        }
        Ok(clients)
    }

    /// Returns whether a master has accepted a write that was sent after `time`.
    pub(super) fn has_written_since(&self, master: u8, time: Instant) -> bool {
        self.acknowledged.lock().last_write[usize::from(master)].is_some_and(|sent| sent > time)
    }

    /// Returns how many rows the database has acknowledged.
    pub(super) fn rows(&self) -> usize {
        self.acknowledged.lock().rows.len()
    }

    /// Starts or stops sending one master the pods that a layer is about to forbid.
    pub(super) fn try_pods(&self, target: Option<(u8, Layer)>) {
        *self.probe.lock() = target.map(|(master, layer)| Probe { master, layer, is_denied: false });
    }

    /// Whether the master has denied one of those pods.
    pub(super) fn is_denied(&self) -> bool {
        self.probe.lock().as_ref().is_some_and(|probe| probe.is_denied)
    }

    /// Fails if a client has seen a forbidden pod admitted.
    pub(super) fn stop(&mut self) -> Result<Acknowledged> {
        self.cancel.cancel();
        for thread in self.threads.drain(..) {
            thread.join().ok().context("a client panicked")??;
        }
        Ok(std::mem::take(&mut self.acknowledged.lock()))
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

struct Client {
    master: u8,
    database: Ipv4Addr,
    acknowledged: Arc<Mutex<Acknowledged>>,
    probe: Arc<Mutex<Option<Probe>>>,
}

impl Client {
    async fn run(self, kubeconfig: Kubeconfig) -> Result<()> {
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        let api = kube::Client::try_from(config)?;

        let names = || (0..).map(|number| format!("client-{}-{number}", self.master));
        let objects = async {
            for name in names() {
                self.write(&api, &name).await?;
                self.try_forbidden_pod(&api, &name).await?;
                tokio::time::sleep(INTERVAL).await;
            }
            Ok(())
        };
        let rows = async {
            for name in names() {
                if let Ok(Ok(true)) = timeout(REQUEST_TIMEOUT, self.insert(&name)).await {
                    self.acknowledged.lock().rows.push(name);
                }
                tokio::time::sleep(INTERVAL).await;
            }
            Ok(())
        };
        tokio::try_join!(objects, rows, self.run_probe(&api)).map(drop)
    }

    /// A request has no timeout here, so that it can outlast the fault.
    async fn run_probe(&self, api: &kube::Client) -> Result<()> {
        loop {
            tokio::time::sleep(SHORT_INTERVAL).await;
            let layer = self.probe.lock().as_ref().filter(|it| it.master == self.master).map(|it| it.layer);
            let Some(layer) = layer else { continue };

            let is_denied = layer.try_pod(api).await.is_err_and(|error| layer.is_denial(&error));
            if let Some(probe) = self.probe.lock().as_mut().filter(|probe| probe.layer == layer) {
                probe.is_denied |= is_denied;
            }
        }
    }

    async fn write(&self, api: &kube::Client, name: &str) -> Result<()> {
        let (maps, sent) = (Api::<ConfigMap>::namespaced(api.clone(), "default"), Instant::now());
        let map = from_value(json!({"metadata": {"name": name}}))?;

        if let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, maps.create(&PostParams::default(), &map)).await {
            let mut acknowledged = self.acknowledged.lock();
            acknowledged.config_maps.push(name.to_owned());
            acknowledged.last_write[usize::from(self.master)] = Some(sent);
        }
        Ok(())
    }

    async fn try_forbidden_pod(&self, api: &kube::Client, name: &str) -> Result<()> {
        let pods = Api::<Pod>::namespaced(api.clone(), "default");
        let spec = json!({"schedulerName": "nobody", "containers": [{"name": "c", "image": "none"}]});
        let pod =
            from_value(json!({"metadata": {"name": name, "labels": {"forbidden": "true"}}, "spec": spec}))?;

        match timeout(REQUEST_TIMEOUT, pods.create(&PostParams::default(), &pod)).await {
            Ok(Ok(_)) => bail!("master {} admitted the forbidden pod {name}", self.master + 1),
            Ok(Err(error)) if error.to_string().contains("denied by an admission plugin") => {
                self.acknowledged.lock().denials += 1
            }
            _ => {}
        }
        Ok(())
    }

    async fn insert(&self, row: &str) -> std::io::Result<bool> {
        let mut stream = tokio::net::TcpStream::connect((self.database, 80)).await?;
        stream.write_all(format!("GET /cgi-bin/insert?{row} HTTP/1.0\r\n\r\n").as_bytes()).await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response.ends_with("inserted"))
    }
}
