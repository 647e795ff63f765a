//! Which cluster a master belongs to, from its data directory and its flags.
//!
//! Every master records its cluster in `cluster.json`, the first one as soon as its store serves. If the record is missing,
//! as on a first master of release 0.1, or damaged, it is rebuilt from `kube-public/cluster-info` in the store.

use super::settings::ClusterSettings;
use super::{Tasks, encryption};
use crate::cidrs::PodCidrs;
use crate::directories::Layout;
use crate::flags::ServerArgs;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use orlop_doctor::Code;
use orlop_doctor::notes::{Members, Note};
use orlop_network::Mode;
use orlop_store::{Span, Store};
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

/// The interval between attempts to reach an external etcd.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Fails if a start would create a second cluster in place of the one that the data directory belongs to.
pub(super) fn check(args: &ServerArgs, layout: &Layout, recorded: Option<&ClusterSettings>) -> Result<()> {
    let data = layout.data().display();
    if recorded.is_some_and(ClusterSettings::is_of_worker) {
        bail!(Code::FlagsConflict.error(format!(
            "{data} belongs to a worker; start it with `orlop agent`, or run `orlop rejoin` with a master's token"
        )));
    }
    args.store.etcd.agree(layout)?;
    if layout.joining().exists() {
        if args.join.is_none() {
            bail!(Code::JoinUnfinished.error(
                "this host has not finished joining its cluster; run the same command with --join and --token again"
            ));
        }
        return Ok(());
    }
    // A first master of release 0.1 has no record, but has written the other two files once it served.
    let has_served = layout.cluster().exists()
        || layout.kubeconfig().exists()
        || layout.data().join(Members::FILE).exists();
    if has_served && !layout.has_store() && !args.store.etcd.is_given() {
        bail!(Code::StoreMissing.error(format!(
            "the store of this master is gone: {data}/store has no data. Mount its disk or move it back. If it is lost, \
             run `orlop rejoin`, or with only this master `orlop backup restore`; both keep the volumes"
        )));
    }
    if recorded.is_some() && !layout.has_master_keys() {
        bail!(Code::FileDamaged.error(format!(
            "the cluster's keys are gone: {data}/pki has no CA. Copy that directory from another master, run `orlop \
             rejoin`, or restore a backup. To give a single master new keys instead, remove {data}/cluster.json"
        )));
    }
    if !has_served && !layout.has_store() && args.join.is_none() {
        check_creation(args, layout)?;
    }
    Ok(())
}

/// Fails if a host without a store shows other signs of an earlier cluster.
fn check_creation(args: &ServerArgs, layout: &Layout) -> Result<()> {
    let data = layout.data().display();
    if args.existing_cluster {
        bail!(Code::StoreMissing.error(format!(
            "{data} has no cluster, and --existing-cluster or ORLOP_EXISTING_CLUSTER forbids creating one. Mount its \
             disk. If it is lost, run `orlop rejoin`, or with only this master `orlop backup restore`"
        )));
    }

    let volumes = match std::fs::read_dir(layout.data().join("volumes")).and_then(Iterator::collect) {
        Ok(volumes) => volumes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::<std::fs::DirEntry>::new(),
        Err(error) => bail!("cannot check {data}/volumes for the volumes of a cluster: {error}"),
    };
    if volumes.iter().any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"pvc-")) {
        bail!(Code::StoreMissing.error(format!(
            "{data} has the volumes of a cluster, but no store. Run `orlop rejoin` or `orlop backup restore`. To create \
             a new cluster instead, move {data}/volumes away"
        )));
    }
    Ok(())
}

/// Reads the cluster settings from the store. Returns `None` if there is no store yet, or it does not have them.
pub(super) async fn rebuild(args: &ServerArgs, layout: &Layout) -> Result<Option<ClusterSettings>> {
    if !layout.has_store() || layout.joining().exists() {
        return Ok(None);
    }
    let key = orlop_apiserver::cluster_info_key();
    let Some(mut value) = stored(args, layout, key.clone()).await? else { return Ok(None) };
    encryption::read(&args.store)?.map(|file| file.keys).unwrap_or_default().decrypt(&key, &mut value)?;
    let Some(info) =
        orlop_apiserver::stored_object(&value).and_then(|info| ConfigMap::from_manifest(&info).ok())
    else {
        bail!(Code::FileDamaged.error(format!(
            "cannot rebuild {}: the ConfigMap kube-public/cluster-info is unreadable; copy the file from another master, \
             or restore a backup",
            layout.cluster().display()
        )));
    };
    let Ok(settings) = ClusterSettings::from_cluster_info(&info) else { return Ok(None) };
    tracing::info!(file = %layout.cluster().display(), "rebuilt the cluster's settings from the store");
    Ok(Some(settings))
}

async fn stored(args: &ServerArgs, layout: &Layout, key: Bytes) -> Result<Option<Bytes>> {
    let etcd = &args.store.etcd;
    if !etcd.is_given() {
        let store = layout.store();
        // The storage engine panics on some kinds of damage.
        let read = tokio::task::spawn_blocking(move || orlop_raft::read_offline(&store, key)).await;
        return Ok(read.with_context(|| Code::StoreDamaged.error("the store is corrupt"))??);
    }
    let (cluster, tasks) = (etcd.cluster()?, Tasks::default());
    let _ends = tasks.cancel.clone().drop_guard();
    loop {
        match etcd.open(&cluster, &tasks.tracker, &tasks.cancel).await {
            Ok(store) => {
                return Ok(store.range(Span::single(key).into()).await?.kvs.pop().map(|kv| kv.value));
            }
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "waiting for etcd; containers keep running")
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the settings of a new cluster, from the flags and their defaults.
pub(super) fn from_flags(args: &ServerArgs, own: IpAddr) -> ClusterSettings {
    let cluster_cidr = match (&args.cluster_cidr, args.pod_cidr) {
        (Some(all), _) => all.clone(),
        // A single-node cluster whose pod CIDR is outside the default cluster CIDR.
        (None, Some(pods)) if !PodCidrs::default().ipv4.contains(&pods) => pods.into(),
        (None, _) => PodCidrs::default(),
    };
    ClusterSettings {
        service_cidr: args.service_cidr.clone().unwrap_or_default(),
        cluster_cidr,
        // VXLAN needs IPv4 node addresses.
        network: args.network.unwrap_or(if own.is_ipv4() { Mode::Vxlan } else { Mode::None }),
        cluster_dns: None,
        cluster_domain: None,
        virtual_ip: None,
        masters: Vec::new(),
        former_masters: Vec::new(),
    }
}

/// Applies the flags that may change, and fails if any other flag contradicts the cluster.
pub(super) fn apply_flags(args: &ServerArgs, cluster: &mut ClusterSettings) -> Result<()> {
    ensure_unchanged("--service-cidr", args.service_cidr.as_ref(), &cluster.service_cidr)?;
    ensure_unchanged("--cluster-cidr", args.cluster_cidr.as_ref(), &cluster.cluster_cidr)?;
    ensure_unchanged("--network", args.network.as_ref(), &cluster.network)?;
    if let Some(choice) = args.virtual_ip {
        cluster.virtual_ip = choice.0;
    }
    if let Some(choice) = &args.node.dns.cluster_dns {
        cluster.cluster_dns.clone_from(&choice.0);
    }
    if let Some(domain) = &args.node.dns.cluster_domain {
        cluster.cluster_domain = Some(domain.clone());
    }
    Ok(())
}

fn ensure_unchanged<T: PartialEq + Display>(flag: &str, given: Option<&T>, known: &T) -> Result<()> {
    if let Some(given) = given.filter(|given| *given != known) {
        bail!(
            Code::FlagsConflict
                .error(format!("{flag} {given}: the cluster was created with {known}; remove the flag"))
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::fs;

    const MASTER: &str = include_str!("../testdata/format-1/cluster-of-master.json");
    const WORKER: &str = include_str!("../testdata/format-1/cluster-of-worker.json");

    fn args(flags: &str) -> ServerArgs {
        #[derive(Parser)]
        struct Line {
            #[command(flatten)]
            server: ServerArgs,
        }

        Line::parse_from(["server"].into_iter().chain(flags.split_whitespace())).server
    }

    /// A data directory with these files; a name that ends in `/` is a directory.
    fn data(files: &[(&str, &str)]) -> (tempfile::TempDir, Layout) {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::create_dir_all(dir.path().join(name.rsplit_once('/').map_or("", |(parent, _)| parent)))
                .unwrap();
            if !name.ends_with('/') {
                fs::write(dir.path().join(name), text).unwrap();
            }
        }
        let layout = Layout::new(dir.path()).unwrap();
        (dir, layout)
    }

    fn refusal(files: &[(&str, &str)]) -> Option<Code> {
        let (_dir, layout) = data(files);
        let checked =
            ClusterSettings::load(&layout).and_then(|recorded| check(&args(""), &layout, recorded.as_ref()));
        checked.err().map(|error| crate::codes::of(&error))
    }

    #[test]
    fn a_master_that_has_served_never_creates_a_second_cluster() {
        let (keys, store, record) = (("pki/ca.key", ""), ("store/log/", ""), ("cluster.json", MASTER));
        assert_eq!(refusal(&[]), None);
        assert_eq!(refusal(&[keys]), None, "the administrator's own CA, or an interrupted first start");
        assert_eq!(refusal(&[keys, store, record]), None);
        assert_eq!(refusal(&[keys, store, ("cluster.json", "")]), None);
        for files in [
            &[keys, record][..],
            &[keys, ("cluster.json", "")],
            &[keys, record, ("store/lost+found/", "")],
            &[keys, ("admin.kubeconfig", "")],
            &[("volumes/pvc-1/", "")],
        ] {
            assert_eq!(refusal(files), Some(Code::StoreMissing), "{files:?}");
        }
        assert_eq!(refusal(&[store, record]), Some(Code::FileDamaged));
        assert_eq!(refusal(&[("cluster.json", WORKER)]), Some(Code::FlagsConflict));
        assert_eq!(refusal(&[keys, store, ("cluster.json", r#"{"format": 2}"#)]), Some(Code::DataVersion));
    }

    #[test]
    fn a_master_of_an_existing_cluster_may_join_but_not_create_one() {
        let (_dir, layout) = data(&[]);
        assert!(check(&args("--existing-cluster"), &layout, None).is_err());
        check(&args("--existing-cluster --join https://192.0.2.1:6443"), &layout, None).unwrap();

        let (_dir, layout) = data(&[("pki/ca.key", ""), ("store/log/", "")]);
        check(&args("--existing-cluster"), &layout, None).unwrap();
    }

    #[test]
    fn flags_are_remembered_and_cidrs_cannot_change() {
        let (_dir, layout) = data(&[]);
        let first = args(
            "--service-cidr 10.50.0.0/16 --virtual-ip 192.0.2.9 --cluster-dns none --cluster-domain a.test",
        );
        let mut created = from_flags(&first, [192, 0, 2, 1].into());
        apply_flags(&first, &mut created).unwrap();
        created.store(&layout).unwrap();

        let mut cluster = ClusterSettings::load(&layout).unwrap().unwrap();
        apply_flags(&args(""), &mut cluster).unwrap();
        assert!(cluster == created && cluster.virtual_ip.is_some() && cluster.cluster_dns.is_some());
        assert!(apply_flags(&args("--service-cidr 10.96.0.0/16"), &mut cluster).is_err());
        apply_flags(&args("--virtual-ip none --cluster-dns builtin"), &mut cluster).unwrap();
        assert_eq!((cluster.virtual_ip, cluster.cluster_dns), (None, None));
    }

    #[test]
    fn the_record_keeps_its_format() {
        let flags = args(
            "--cluster-cidr 10.0.0.0/11,fd00:244::/56 --service-cidr 10.96.0.0/16,fd00:96::/112 --cluster-dns 10.96.0.9,fd00::9",
        );
        let mut cluster = from_flags(&flags, [192, 0, 2, 1].into());
        apply_flags(&flags, &mut cluster).unwrap();
        cluster.validate().unwrap();
        let expected = serde_json::json!({
            "serviceCidr": "10.96.0.0/16,fd00:96::/112", "clusterCidr": "10.0.0.0/11,fd00:244::/56", "network": "vxlan",
            "clusterDns": "10.96.0.9,fd00::9", "clusterDomain": null, "virtualIp": null, "masters": [],
        });
        assert_eq!(serde_json::to_value(&cluster).unwrap(), expected);
        assert_eq!(serde_json::from_value::<ClusterSettings>(expected).unwrap(), cluster);
        assert!(ClusterSettings { network: Mode::HostGw, ..cluster.clone() }.validate().is_err());
        assert!(ClusterSettings { cluster_cidr: PodCidrs::default(), ..cluster }.validate().is_err());
    }

    #[test]
    fn a_worker_remembers_stopped_masters_and_survives_a_damaged_record() {
        let (_dir, layout) = data(&[("cluster.json", WORKER)]);
        let mut cluster = ClusterSettings::load(&layout).unwrap().unwrap();
        let before = cluster.servers();
        cluster.learn_masters(&["https://192.0.2.7:6443".parse().unwrap()]);
        cluster.store(&layout).unwrap();
        fs::write(layout.cluster(), "").unwrap();
        let after = ClusterSettings::load(&layout).unwrap().unwrap().servers();
        assert_eq!((after[0].host(), &after[1..]), ("192.0.2.7", &before[..]));
    }
}
