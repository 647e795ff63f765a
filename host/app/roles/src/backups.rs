//! Serves backups on a master, and takes them: at the cluster's location while the master is the leader, or else on the
//! master's own disk.

use super::master::Master;
use super::storage::Storage;
use super::store::StoreBackend;
use crate::directories::{Layout, remove_file};
use crate::flags::backup::remember_keyless_schedule;
use anyhow::{Context, Result};
use orlop_apimachinery::UserInfo;
use orlop_backup::{ExportedStore, Exporter, ExternalStore, LocalBackups, Location, MasterFiles, Plan};
use orlop_client::LeaderConfig;
use orlop_client::lease::LeaderElector;
use orlop_machines::version::Version;
use orlop_raft::Role;
use orlop_record::Record;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

fn master_files(master: &Master<'_>) -> Result<MasterFiles> {
    let layout = &master.node.layout;
    Ok(MasterFiles {
        master: master.node.name.clone(),
        pki: layout.pki(),
        cluster: master.cluster.encode()?,
        encryption: master.args.store.encryption_provider_config.clone(),
        // The copies are what is in effect while a file is missing or invalid.
        policies: master
            .args
            .policies
            .iter()
            .flat_map(|given| [given.clone(), layout.policy_copies()])
            .collect(),
        modules: layout.plugin_modules(),
        kubeconfig: layout.kubeconfig(),
    })
}

/// Returns how much may be written to the data directory before its disk is nearly under pressure.
fn spare_bytes(master: &Master<'_>) -> impl Fn() -> u64 + Send + Sync + 'static {
    let eviction = master.node.config.eviction.clone();
    let data = master.node.layout.data().to_owned();
    move || eviction.spare_bytes(&data)
}

fn exporter(master: &Master<'_>, files: MasterFiles) -> Exporter {
    let store = match master.backend {
        StoreBackend::Member(member) => ExportedStore::Member(member.clone()),
        StoreBackend::Etcd { store, .. } => ExportedStore::External(ExternalStore {
            store: store.clone(),
            work: master.node.layout.data().join("etcd-copy"),
            spare_bytes: Box::new(spare_bytes(master)),
        }),
    };
    Exporter::new(store, files)
}

pub(super) fn start(master: &Master<'_>, plan: Option<Plan>) -> Result<Arc<Exporter>> {
    let exporter = Arc::new(exporter(master, master_files(master)?));
    remember_keyless_schedule(master.node.layout.data(), plan.as_ref());

    match plan {
        Some(plan) => start_schedule(master, plan, exporter.clone()),
        None => start_local(master)?,
    }
    Ok(exporter)
}

/// Returns a function that tells whether this master takes the scheduled backups.
fn responsibility(master: &Master<'_>) -> Box<dyn Fn() -> bool + Send + Sync> {
    if let Some(member) = master.backend.member() {
        let status = member.status();
        return Box::new(move || status.borrow().role == Role::Leader);
    }

    // With an external etcd, no master is the store's leader.
    let client = master.api.loopback(UserInfo::master("system:backup"));
    let config = LeaderConfig::new("kube-system", "orlop-backup", &master.node.name);
    let (leader, election) = LeaderElector::start(client, config, master.tasks.cancel.clone());
    master.tasks.track(election);
    Box::new(move || leader.fence().is_some())
}

fn start_schedule(master: &Master<'_>, plan: Plan, source: Arc<Exporter>) {
    let config = &master.node.config;
    let eviction = config.eviction.clone();
    let own_disks =
        [master.node.layout.data(), &config.kubelet_dir, &config.local_path_dir].map(Path::to_owned);

    // Full copies of the volumes must not fill a disk that the node needs.
    let location = plan.location.with_space_check(move |directory| {
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        let is_own =
            own_disks.iter().any(|own| device(own).is_some_and(|own| device(directory) == Some(own)));
        if is_own { eviction.spare_bytes(directory) } else { u64::MAX }
    });
    let plan = Plan { location, ..plan };

    let is_responsible = responsibility(master);
    let api = master.api.loopback(UserInfo::master("system:backup"));
    master.tasks.spawn(async move { plan.run(&*source, &*api, is_responsible).await });
}

fn start_local(master: &Master<'_>) -> Result<()> {
    let layout = &master.node.layout;
    let source = exporter(master, MasterFiles { encryption: None, ..master_files(master)? });
    let backups = LocalBackups {
        location: Location::directory(&layout.backups()),
        work: layout.data().join("backup-work"),
        is_encrypted_at_rest: master.args.store.encryption_provider_config.is_some(),
        node: master.node.name.clone(),
    };

    let api = master.api.loopback(UserInfo::master("system:backup"));
    let spare_bytes = spare_bytes(master);
    master.tasks.spawn(async move { backups.run(&source, &*api, spare_bytes).await });
    Ok(())
}

/// Completes a restore at the master's first start after it, before the API serves.
pub(super) async fn finish_restore(layout: &Layout, node: &str, storage: &Storage) -> Result<()> {
    if !layout.restored_store().exists() {
        return Ok(());
    }

    let is_current = |version: &str| Version::parse(version) >= Some(Version::V0_5);
    orlop_backup::mark_restored(&*storage.store, node, is_current)
        .await
        .context("cannot mark the volumes of the restored cluster")?;
    remove_file(&layout.restored_store())
}
