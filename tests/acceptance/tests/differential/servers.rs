//! Orlop and Kubernetes' control plane, each in a network namespace without a route to anywhere else.

use anyhow::{Context, Result, bail};
use orlop_tests::kubernetes::{ControlPlane, isolate};
use orlop_tests::{Cluster, Options};
use serde_json::Value;
use std::fs;

pub(crate) use orlop_tests::kubernetes::{APPLY, Answer, JSON, MERGE, Server};

/// Off in 1.34, and on by default in the version that Orlop implements.
pub(crate) const FEATURE_GATES: &str = "--feature-gates=ContainerRestartRules=true,EnvFiles=true,HostnameOverride=true,\
    HPAConfigurableTolerance=true,ImageVolume=true,RelaxedServiceNameValidation=true,StrictIPCIDRValidation=true";

/// Whether the controller managers run. No scheduler does, so only a pod that names its node starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Controllers {
    Running,
    Stopped,
}

/// The results of Kubernetes and of Orlop, in this order.
pub(crate) type Both<T> = [T; 2];

pub(crate) struct Servers {
    pub(crate) kubernetes: Server,
    pub(crate) orlop: Server,
    pub(crate) cluster: Cluster,
    pub(crate) control_plane: ControlPlane,
}

impl Servers {
    /// Starts both control planes. Orlop's node has no image.
    pub(crate) fn start(controllers: Controllers) -> Result<Self> {
        let args =
            vec!["--disable=scheduler,proxy,network-policy,load-balancer,ingress,dashboard".to_owned()];
        Self::start_with(controllers, Options { args, without_image: true, ..Options::default() })
    }

    pub(crate) fn start_with(controllers: Controllers, mut options: Options) -> Result<Self> {
        let mut control_plane = ControlPlane::start(&[FEATURE_GATES])?;
        match controllers {
            Controllers::Running => {
                control_plane.start_controllers(&["--leader-elect=false", FEATURE_GATES])?
            }
            Controllers::Stopped => options.args.push("--disable=controller-manager".to_owned()),
        }
        let kubernetes =
            Server::new(&control_plane.bin, &control_plane.kubeconfig(&control_plane.admin_token))?;

        let cluster = Cluster::start_with(options)?;
        isolate(cluster.netns())?;

        let mut kubeconfig: Value = orlop_yaml::from_slice(&fs::read(cluster.kubeconfig())?)?;
        kubeconfig["clusters"][0]["cluster"]["server"] = cluster.server_url().into();
        let orlop = Server::new(&control_plane.bin, &kubeconfig)?;
        Ok(Self { kubernetes, orlop, cluster, control_plane })
    }

    /// Does the same on both servers, at the same time.
    pub(crate) fn both<T: Send>(&self, work: impl Fn(&Server) -> Result<T> + Sync) -> Result<Both<T>> {
        both([&self.kubernetes, &self.orlop], work)
    }
}

/// Does the same with a part of Kubernetes and with Orlop's, at the same time.
pub(crate) fn both<S: Sync, T: Send>(
    [kubernetes, orlop]: Both<&S>,
    work: impl Fn(&S) -> Result<T> + Sync,
) -> Result<Both<T>> {
    std::thread::scope(|scope| {
        let other = scope.spawn(|| work(kubernetes));
        let own = work(orlop).context("on Orlop");
        let Ok(other) = other.join() else { bail!("the request to Kubernetes panicked") };
        Ok([other.context("on Kubernetes")?, own?])
    })
}
