//! Starts Kubernetes' control plane: etcd, kube-apiserver, kube-controller-manager and kube-scheduler.

use crate::client::Client;
use crate::cluster::{API_PORT, Cluster, NODE_GRACE_SECONDS};
use crate::host::Host;
use crate::{process, wait};
use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use std::fs;
use std::path::Path;
use tokio::net::TcpStream;

const ETCD_ADDRESS: &str = "127.0.0.1:2379";
const CONTROLLER_MANAGER_PORT: u16 = 10257;
const SCHEDULER_PORT: u16 = 10259;

const SERVING_FLAGS: &[&str] = &["--tls-cert-file=serving.crt", "--tls-private-key-file=serving.key"];
const API_SERVER_FLAGS: &[&str] = &[
    "--etcd-servers=http://127.0.0.1:2379",
    "--client-ca-file=ca.crt",
    "--authorization-mode=Node,RBAC",
    "--service-account-key-file=sa.pub",
    "--service-account-signing-key-file=sa.key",
    "--service-account-issuer=https://kubernetes.default.svc",
    "--service-cluster-ip-range=10.96.0.0/16",
];
/// With the default rate limits, the benchmark would measure only those.
const CLIENT_FLAGS: &[&str] =
    &["--kubeconfig=kubeconfig", "--leader-elect=false", "--kube-api-qps=5000", "--kube-api-burst=5000"];

pub(crate) fn version(binaries: &Path) -> Result<String> {
    let version = |name| process::output(process::command(binaries.join(name)).arg("--version"));
    Ok(format!("{} with {}", version("kube-apiserver")?, version("etcd")?.replace(" Version:", "")))
}

pub(crate) async fn start(mut host: Host, binaries: &Path) -> Result<Cluster> {
    let client = start_api(&mut host, binaries, &[], &[]).await?;
    spawn_controllers(&mut host, binaries)?;

    host.supervise(Client::when_ready(host.directory(), CONTROLLER_MANAGER_PORT, "/healthz")).await?;
    host.supervise(Client::when_ready(host.directory(), SCHEDULER_PORT, "/readyz")).await?;
    Ok(Cluster { host, client })
}

/// Generates the keys, starts etcd and kube-apiserver, and waits until the API is ready.
pub(crate) async fn start_api(
    host: &mut Host,
    binaries: &Path,
    etcd_flags: &[&str],
    api_flags: &[&str],
) -> Result<Client> {
    spawn(host, binaries, "etcd", &[&["--data-dir=etcd"], etcd_flags])?;
    write_keys(host.directory())?;
    write_kubeconfig(host.directory())?;

    // After a refused connection, kube-apiserver would back off for a second.
    host.supervise(wait::retry("etcd", async || Ok(TcpStream::connect(ETCD_ADDRESS).await?))).await?;
    spawn(host, binaries, "kube-apiserver", &[SERVING_FLAGS, API_SERVER_FLAGS, api_flags])?;
    host.supervise(Client::when_ready(host.directory(), API_PORT, "/readyz")).await
}

/// Starts kube-controller-manager and kube-scheduler without waiting for them.
pub(crate) fn spawn_controllers(host: &mut Host, binaries: &Path) -> Result<()> {
    let grace_period = format!("--node-monitor-grace-period={NODE_GRACE_SECONDS}s");
    let controller_flags = [
        "--service-account-private-key-file=sa.key",
        "--root-ca-file=ca.crt",
        "--flex-volume-plugin-dir=flex",
        &grace_period,
    ];
    spawn(host, binaries, "kube-controller-manager", &[SERVING_FLAGS, CLIENT_FLAGS, &controller_flags])?;
    spawn(host, binaries, "kube-scheduler", &[SERVING_FLAGS, CLIENT_FLAGS])
}

/// Starts kube-scheduler with leader election and without a rate limit.
pub(crate) fn spawn_elected_scheduler(host: &mut Host, binaries: &Path) -> Result<()> {
    let flags = ["--kubeconfig=kubeconfig", "--leader-elect=true", "--kube-api-qps=-1"];
    spawn(host, binaries, "kube-scheduler", &[SERVING_FLAGS, &flags])
}

fn spawn(host: &mut Host, binaries: &Path, name: &str, flags: &[&[&str]]) -> Result<()> {
    host.spawn(name, &binaries.join(name), &flags.concat())
}

pub(crate) fn write_keys(directory: &Path) -> Result<()> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(directory.join("ca.crt"), ca.pem())?;

    for name in ["serving", "admin"] {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        let key = KeyPair::generate()?;
        fs::write(directory.join(format!("{name}.crt")), params.signed_by(&key, &ca)?.pem())?;
        fs::write(directory.join(format!("{name}.key")), key.serialize_pem())?;
    }

    let signing_key = KeyPair::generate()?;
    fs::write(directory.join("sa.key"), signing_key.serialize_pem())?;
    Ok(fs::write(directory.join("sa.pub"), signing_key.public_key_pem())?)
}

fn write_kubeconfig(directory: &Path) -> Result<()> {
    let server = format!("https://127.0.0.1:{API_PORT}");
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "local", "cluster": {"server": server, "certificate-authority": "ca.crt"}}],
        "users": [{"name": "admin", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
        "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
        "current-context": "local",
    });
    Ok(fs::write(directory.join("kubeconfig"), kubeconfig.to_string())?)
}
