//! Unmodified third-party programs in pods. Each check deploys `manifests/NAME.yaml` into the namespace `NAME` and uses the
//! program for its main job. They share one cluster, because importing the images takes longer than most checks.
//!
//! `ORLOP_SOFTWARE=redis,nginx` runs only some of them.

mod images;
mod namespace;
mod network;
mod observability;
mod operators;
mod storage;

use anyhow::{Result, ensure};
use namespace::Namespace;
use orlop_tests::{Cluster, Driver};

type Check = fn(&Namespace<'_>) -> Result<()>;

const CHECKS: [(&str, Check); 10] = [
    ("postgresql", storage::postgresql),
    ("redis", storage::redis),
    ("registry", storage::registry),
    ("nginx", network::nginx),
    ("traefik", network::traefik),
    ("prometheus", observability::prometheus),
    ("rsyslog", observability::rsyslog),
    ("kopf", operators::kopf),
    ("jupyterhub", operators::jupyterhub),
    // Last, because it replaces the cluster's DNS.
    ("coredns", network::coredns),
];

#[test]
fn third_party_programs_work_in_pods() -> Result<()> {
    let selection = std::env::var("ORLOP_SOFTWARE").ok();
    let is_selected = |name: &str| selection.as_ref().is_none_or(|list| list.split(',').any(|n| n == name));
    for name in selection.iter().flat_map(|list| list.split(',')) {
        ensure!(CHECKS.iter().any(|(known, _)| *known == name), "ORLOP_SOFTWARE: unknown check {name:?}");
    }
    let archive = images::archive()?;
    let logs = tempfile::tempdir()?;
    let log_root = format!("--container-log-root={}", logs.path().display());
    // On a full disk, the images of later checks would be collected as unused.
    let args = [&log_root, "--image-gc-high-threshold=100", "--insecure-registry", storage::REGISTRY];
    let cluster = Cluster::on(Driver::Runc, &args)?;
    cluster.orlop(&["image", "import", &archive.to_string_lossy()])?;

    let mut failed = Vec::new();
    for (name, check) in CHECKS.into_iter().filter(|(name, _)| is_selected(name)) {
        let namespace = Namespace { cluster: &cluster, name };
        match namespace.deploy(logs.path()).and_then(|()| check(&namespace)) {
            Ok(()) => eprintln!("{name}: passed"),
            Err(error) => {
                eprintln!("{name}: FAILED: {error:#}\n{}", namespace.diagnostics());
                failed.push(name);
            }
        }
        cluster.kubectl(&["delete", "namespace", name, "--wait=false"])?;
    }
    ensure!(failed.is_empty(), "failed: {failed:?}");
    Ok(())
}
