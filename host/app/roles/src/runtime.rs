//! Opens a node's container runtime in two steps. The first determines what provides the pod network.

use super::Tasks;
use super::pod_network::PodBridge;
use super::settings::NodeSettings;
use crate::driver::{self, Driver, cleanup_cni};
use crate::embedded;
use crate::flags::runtime::registries;
use anyhow::{Context, Result, ensure};
use orlop_container::cni::CniNetwork;
use orlop_container::{
    PodNetwork, Registries, RemoteConfig, RemoteRuntime, RuncConfig, RuncRuntime, Runtime, RuntimeError,
};
use orlop_doctor::Code;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// How long to wait for an `orlop image` command to finish, or for a CRI runtime to start after a boot.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct SelectedRuntime {
    /// `None` for the embedded runtime.
    remote: Option<Arc<RemoteRuntime>>,
    driver: Driver,
    /// Whether CNI plugins provide the pod network.
    pub(super) has_network: bool,
}

impl SelectedRuntime {
    pub(super) async fn new(settings: &NodeSettings, tasks: &Tasks) -> Result<Self> {
        let (args, layout) = (&settings.args.runtime, &settings.layout);
        let driver = Driver::choose(args.runtime.as_ref(), layout).await?;
        let Driver::Remote(socket) = &driver else {
            if args.cni != layout.cni().exists() {
                let (with, other) = if args.cni { ("without", "with") } else { ("with", "without") };
                ensure!(
                    !driver.has_pods(layout).await,
                    "this node has pods that were started {with} --cni: drain it, and run `orlop stop` and `orlop reset`, before it runs {other} --cni"
                );
                cleanup_cni(layout).await?;
            }
            driver.remember(layout)?;
            return Ok(Self { remote: None, driver, has_network: args.cni });
        };
        args.ensure_supported_by(&driver)?;
        ensure!(
            UnixStream::connect(layout.image_socket()).await.is_err(),
            Code::DataInUse.error(format!("{} is in use by another process", layout.data().display()))
        );
        let config = RemoteConfig {
            reserve: settings.config.eviction.image_reserve(),
            tracker: tasks.tracker.clone(),
            cancel: tasks.cancel.clone(),
            ..driver::remote(socket, layout)
        };
        // A socket that has never responded is more likely misspelled than slow.
        let was_there = Driver::remembered(layout).as_ref() == Some(&driver);
        let until = Instant::now() + if was_there { TIMEOUT } else { TIMEOUT / 10 };
        let remote = loop {
            match RemoteRuntime::open(config.clone()).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(Duration::from_millis(100)).await,
                opened => {
                    break opened.with_context(|| {
                        Code::RuntimeUnreachable.error(format!("cannot use --runtime {driver}"))
                    })?;
                }
            }
        };
        driver.remember(layout)?;
        let cni = remote.own_network();
        tracing::info!(runtime = %driver, ?cni, "running pods through CRI");
        Ok(Self { has_network: args.cni || cni.is_some(), remote: Some(remote), driver })
    }

    pub(super) async fn start(
        self,
        settings: &NodeSettings,
        bridge: PodBridge,
        tasks: &Tasks,
    ) -> Result<Arc<dyn Runtime>> {
        let (args, layout) = (settings.args.runtime.clone(), &settings.layout);
        let shim = embedded::extract_shim(&layout.programs())?;
        if let Some(remote) = self.remote {
            if self.has_network {
                remote.withdraw_network()?;
            } else {
                remote.offer_network(Arc::new(bridge), &shim, &layout.run().join("cni.sock"))?;
            }
            return Ok(remote);
        }
        let network: Arc<dyn PodNetwork> = if self.has_network {
            let cni = Arc::new(CniNetwork::open(args.cni_config(layout)?).context("cannot use --cni")?);
            let of_task = cni.clone();
            tasks.spawn(async move { of_task.run().await });
            cni
        } else {
            Arc::new(bridge)
        };
        let mut config = RuncConfig {
            runc: (self.driver == Driver::Crun).then(|| "crun".into()),
            network: Some(network),
            registries: Registries {
                insecure: args.insecure_registry,
                mirrors: args.registry_mirror,
                ..registries(layout)
            },
            reserve: settings.config.eviction.image_reserve(),
            handlers: args.runtime_handler.into_iter().collect(),
            tracker: tasks.tracker.clone(),
            cancel: tasks.cancel.clone(),
            ..RuncConfig::new(layout.containers(), layout.run(), shim)
        };
        if !args.cdi_spec_dirs.is_empty() {
            config.cdi_spec_dirs = args.cdi_spec_dirs;
        }
        Ok(Arc::new(containers(config, &layout.image_socket()).await?))
    }
}

/// Opens the embedded runtime. Waits if an `orlop image` command holds its lock, but not if another node does.
pub(crate) async fn containers(config: RuncConfig, image_socket: &Path) -> Result<RuncRuntime> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match RuncRuntime::open(config.clone()).await {
            Err(RuntimeError::FailedPrecondition(_))
                if Instant::now() < until && UnixStream::connect(image_socket).await.is_err() =>
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            opened => return opened.context("cannot open the container runtime"),
        }
    }
}
