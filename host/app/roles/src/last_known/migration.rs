//! Converts the checkpoints of release 0.4, in which the agent, DNS and the pod network each had their own.
//!
//! Running pods need DNS and their network during a rollback too, which may follow a crash. So those two files are
//! [kept current](Migration::step), with a mark that this release has written them. The pods' files are removed, so that 0.4
//! never finds outdated pods.
//!
//! The next upgrade converts what 0.4 has written meanwhile. A damaged file is skipped, as 0.4 skips it.

use crate::directories::Layout;
use orlop_apimachinery::Object;
use orlop_apimachinery::raw::JsonText;
use orlop_client::Persistence;
use orlop_dns::SavedObjects;
use orlop_network::Ipv4Net;
use orlop_node::last_known::{named, pods_of};
use orlop_record::{Member, Record};
use orlop_types::resources::{CONFIG_MAPS, NODES, PODS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// `node/checkpoint/UID/pod.json`
#[derive(Serialize, Deserialize)]
struct PodFile {
    object: Value,
}

/// `node/checkpoint/UID/environment-CONTAINER.json`. Its Service variables are not needed, because the Services
/// themselves are in [`DnsFile`] and in a worker's logs.
#[derive(Serialize, Deserialize)]
struct EnvironmentFile {
    object: Environment,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Environment {
    /// `None` for a ConfigMap that did not exist.
    config_maps: BTreeMap<String, Option<UsedKeys>>,
}

/// The part of a ConfigMap that a container uses.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UsedKeys {
    data: BTreeMap<String, String>,
}

/// `dns.json`, which may be too large to parse into values.
#[derive(Deserialize)]
struct DnsFile {
    version: u32,
    /// Whether this release has written the file, which then has nothing new.
    #[serde(default, rename = "handover")]
    is_handover: bool,
    #[serde(default)]
    services: Vec<JsonText<'static>>,
    #[serde(default)]
    slices: Vec<JsonText<'static>>,
    #[serde(default)]
    settings: Vec<JsonText<'static>>,
}

/// `network/network.json`
#[derive(Serialize, Deserialize)]
struct NetworkFile {
    #[serde(rename = "podCIDR")]
    pod_cidr: String,
    /// As in [`DnsFile`].
    #[serde(default, rename = "handover")]
    is_handover: bool,
}

impl Record for PodFile {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

impl Record for EnvironmentFile {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

impl Record for NetworkFile {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

fn pods_directory(layout: &Layout) -> PathBuf {
    layout.node().join("checkpoint")
}

fn network_file(layout: &Layout) -> PathBuf {
    layout.network_state().join(orlop_network::POD_CIDR_FILE)
}

/// Converts the files of one node, and then keeps those that a rollback needs current. Its methods block.
pub(super) struct Migration {
    layout: Layout,
    node: String,
    persistence: Persistence,
    is_converted: bool,
    /// The resourceVersions of the objects that this process has last written for DNS.
    written_dns: Option<Vec<u64>>,
    written_pod_cidr: Option<Ipv4Net>,
}

impl Migration {
    pub(super) fn new(layout: &Layout, node: &str, persistence: &Persistence) -> Self {
        Self {
            layout: layout.clone(),
            node: node.to_owned(),
            persistence: persistence.clone(),
            is_converted: false,
            written_dns: None,
            written_pod_cidr: None,
        }
    }

    /// Converts the files that 0.4 has written.
    ///
    /// If the disk does not take all objects, this process has them in memory, and the files stay for another attempt.
    pub(super) fn convert(&mut self) -> io::Result<()> {
        let dns = read_dns(&self.layout.dns());
        let pod_cidr = read_pod_cidr(&self.layout);

        // 0.4 saves DNS once a master has responded. If it has saved no pods then, those from before a rollback are gone.
        let directory = pods_directory(&self.layout);
        let has_no_pods = dns.is_some() && !directory.exists();
        let pods = read_pods(&self.layout).or_else(|| has_no_pods.then(Vec::new));

        let imports = [
            dns.map(|objects| objects.import(&self.persistence)),
            pod_cidr.map(|pod_cidr| self.import_pod_cidr(&pod_cidr)),
            pods.map(|pods| self.import_pods(pods)),
        ];
        let has_imported = imports.iter().any(Option::is_some);
        imports.into_iter().flatten().collect::<io::Result<()>>()?;

        // The marks come first, because an unmarked DNS file without the pods' directory says that there are no pods.
        if has_imported {
            self.hand_over()?;
        }

        // If the removal is interrupted, the rest must not be taken for all pods.
        let converted = directory.with_extension("converted");
        remove(&directory, |path| fs::rename(path, &converted));
        remove(&converted, |path| fs::remove_dir_all(path));

        self.is_converted = true;
        Ok(())
    }

    /// Finishes the conversion, and brings the files that 0.4 needs for running pods up to date.
    pub(super) fn step(&mut self) -> io::Result<()> {
        if !self.is_converted {
            self.convert()?;
        }
        self.hand_over()
    }

    fn import_pod_cidr(&self, pod_cidr: &str) -> io::Result<()> {
        let own = json!({"metadata": {"name": self.node}, "spec": {"podCIDR": pod_cidr}});
        self.persistence.import(&NODES, &named("", &self.node), Vec::from_iter(object(&own)))
    }

    fn import_pods(&self, pods: Vec<Arc<Object>>) -> io::Result<()> {
        let config_maps = import_config_maps(&pods_directory(&self.layout), &pods, &self.persistence);
        self.persistence.import(&PODS, &pods_of(&self.node), pods).and(config_maps)
    }

    fn hand_over(&mut self) -> io::Result<()> {
        // Nothing was saved, or the data directory is gone.
        if !self.layout.last_known().is_dir() {
            return Ok(());
        }

        if let Some(objects) = SavedObjects::load(&self.persistence) {
            let all = objects.services.iter().chain(&objects.slices).chain(&objects.settings);
            let versions = Some(all.map(|object| object.meta().resource_version).collect());
            if versions != self.written_dns {
                write_dns(&self.layout.dns(), &objects)?;
                self.written_dns = versions;
            }
        }

        if let Some(pod_cidr) = super::pod_cidr(&self.persistence, &self.node)
            && Some(pod_cidr) != self.written_pod_cidr
        {
            let file = NetworkFile { pod_cidr: pod_cidr.to_string(), is_handover: true };
            file.write_file(&network_file(&self.layout))?;
            self.written_pod_cidr = Some(pod_cidr);
        }
        Ok(())
    }
}

/// Writes a [`DnsFile`] without parsing the objects.
fn write_dns(path: &Path, SavedObjects { services, slices, settings }: &SavedObjects) -> io::Result<()> {
    let mut text = br#"{"version":1,"handover":true"#.to_vec();
    for (member, objects) in [("services", services), ("slices", slices), ("settings", settings)] {
        write!(text, r#","{member}":["#)?;
        for (index, object) in objects.iter().enumerate() {
            text.extend((index > 0).then_some(b','));
            text.extend_from_slice(&object.bytes());
        }
        text.push(b']');
    }
    text.push(b'}');

    orlop_durable::write(path, text, orlop_durable::PRIVATE)
}

fn remove(path: &Path, remove: impl FnOnce(&Path) -> io::Result<()>) {
    if let Err(error) = remove(path).and_then(|()| orlop_durable::sync_parent(path))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove a checkpoint of an earlier release");
    }
}

fn object(value: &Value) -> Option<Arc<Object>> {
    Object::from_value(value).ok().map(Arc::new)
}

/// Returns `None` unless 0.4 has written a usable file.
fn read_pod_cidr(layout: &Layout) -> Option<String> {
    let file = NetworkFile::read_file_or_warn(&network_file(layout))?;
    (!file.is_handover).then_some(file.pod_cidr)
}

/// Returns `None` if there is no checkpoint of pods. Blocks.
pub(super) fn read_pods(layout: &Layout) -> Option<Vec<Arc<Object>>> {
    let pods = fs::read_dir(pods_directory(layout)).ok()?.flatten().filter_map(|directory| {
        let pod = object(&PodFile::read_file_or_warn(&directory.path().join("pod.json"))?.object)?;
        (directory.file_name() == pod.uid()).then_some(pod)
    });
    Some(pods.collect())
}

/// Imports each ConfigMap with the keys that any container uses.
fn import_config_maps(directory: &Path, pods: &[Arc<Object>], persistence: &Persistence) -> io::Result<()> {
    let mut files = Vec::new();
    for pod in pods {
        let all = fs::read_dir(directory.join(pod.uid())).into_iter().flatten().flatten();
        let environments =
            all.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"environment-"));
        files.extend(environments.map(|file| (pod.namespace(), file)));
    }

    // Each container has the values of its own start, so the last one to start has the newest.
    files.sort_by_cached_key(|(_, file)| file.metadata().and_then(|metadata| metadata.modified()).ok());

    let mut config_maps = BTreeMap::<_, Option<UsedKeys>>::new();
    for (namespace, file) in files {
        let Some(EnvironmentFile { object }) = EnvironmentFile::read_file_or_warn(&file.path()) else {
            continue;
        };
        for (name, used) in object.config_maps {
            let merged = config_maps.entry((namespace, name)).or_default();
            if let Some(used) = used {
                merged.get_or_insert_default().data.extend(used.data);
            }
        }
    }

    let mut saved = Ok(());
    for ((namespace, name), used) in config_maps {
        let config_map = used.and_then(|UsedKeys { data }| {
            object(&json!({"metadata": {"namespace": namespace, "name": name}, "data": data}))
        });
        let imported = persistence.import(&CONFIG_MAPS, &named(namespace, &name), Vec::from_iter(config_map));
        saved = saved.and(imported);
    }
    saved
}

/// Returns `None` unless 0.4 has written a usable file. Blocks.
pub(super) fn read_dns(path: &Path) -> Option<SavedObjects> {
    let file = match fs::read(path).and_then(|text| Ok(serde_json::from_slice::<DnsFile>(&text)?)) {
        Ok(file) => Some(file).filter(|file| file.version == 1 && !file.is_handover)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring the DNS checkpoint");
            return None;
        }
    };

    let objects = |texts: Vec<JsonText<'static>>| {
        texts
            .into_iter()
            .flat_map(|text| Object::from_json(text.0.into_owned().into()))
            .map(Arc::new)
            .collect()
    };
    Some(SavedObjects {
        services: objects(file.services),
        slices: objects(file.slices),
        settings: objects(file.settings),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{dns_objects, last_known_pods, pod_cidr, reader};
    use super::*;
    use std::process::Command;
    use std::time::{Duration, UNIX_EPOCH};

    const NODE: &str = "worker-1";

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn worker_of_0_4(directory: &Path) -> Layout {
        let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/data/b2a961a0.tar.gz");
        let members =
            ["worker/node/checkpoint", "worker/node/last-known", "worker/network", "worker/dns.json"];
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xzf", archive, "-C"]).arg(directory).args(members);
        assert!(tar.status().unwrap().success());

        Layout::former(&directory.join("worker"))
    }

    fn run(layout: &Layout, node: &str, persistence: &Persistence) -> io::Result<()> {
        Migration::new(layout, node, persistence).convert()
    }

    fn old_files_exist(layout: &Layout) -> [bool; 3] {
        [pods_directory(layout).exists(), read_dns(&layout.dns()).is_some(), read_pod_cidr(layout).is_some()]
    }

    #[test]
    fn the_checkpoints_stay_until_their_objects_are_on_disk() {
        let directory = tempfile::tempdir().unwrap();
        let layout = worker_of_0_4(directory.path());
        let has_everything = |persistence: &Persistence| {
            assert_eq!(orlop_node::last_known::pods(persistence, NODE).len(), 1);
            assert!(pod_cidr(persistence, NODE).is_some() && SavedObjects::load(persistence).is_some());
        };

        // Nothing can be written below a file.
        fs::remove_dir_all(layout.last_known()).unwrap();
        fs::write(layout.last_known(), "").unwrap();
        for _start in 0..2 {
            let persistence = reader(&layout.last_known());
            assert!(run(&layout, NODE, &persistence).is_err());
            has_everything(&persistence);
            assert_eq!(old_files_exist(&layout), [true; 3]);
        }

        fs::remove_file(layout.last_known()).unwrap();
        run(&layout, NODE, &reader(&layout.last_known())).unwrap();
        has_everything(&reader(&layout.last_known()));
        assert_eq!(old_files_exist(&layout), [false; 3]);
    }

    #[test]
    fn the_checkpoints_of_a_worker_of_0_4_are_converted() {
        let directory = tempfile::tempdir().unwrap();
        let layout = worker_of_0_4(directory.path());
        assert_eq!(last_known_pods(&layout).len(), 1);
        let old = dns_objects(&layout.dns()).unwrap();

        for _start in 0..2 {
            run(&layout, NODE, &reader(&layout.last_known())).unwrap();

            let persistence = reader(&layout.last_known());
            assert_eq!(orlop_node::last_known::pods(&persistence, NODE).len(), 1);
            assert_eq!(pod_cidr(&persistence, NODE), "10.244.2.0/24".parse().ok());
            let new = dns_objects(&layout.dns()).unwrap();
            assert_eq!((new.services.len(), new.slices.len()), (old.services.len(), old.slices.len()));
        }
        assert_eq!(old_files_exist(&layout), [false; 3]);
    }

    #[test]
    fn a_rollback_finds_dns_and_the_network_without_a_clean_stop() {
        let directory = tempfile::tempdir().unwrap();
        let layout = worker_of_0_4(directory.path());
        let dns = || serde_json::from_slice::<DnsFile>(&fs::read(layout.dns()).unwrap()).unwrap();
        let old = dns();

        let persistence = reader(&layout.last_known());
        let mut migration = Migration::new(&layout, NODE, &persistence);
        migration.convert().unwrap();
        assert_eq!((dns().services.len(), dns().slices.len()), (old.services.len(), old.slices.len()));
        let network = NetworkFile::read_file_or_warn(&network_file(&layout)).unwrap();
        assert_eq!(network.pod_cidr, "10.244.2.0/24");

        let none = SavedObjects { services: Vec::new(), slices: Vec::new(), settings: Vec::new() };
        none.import(&persistence).unwrap();
        migration.step().unwrap();
        assert!(dns().services.is_empty());

        // Nothing is written without a change.
        fs::remove_file(layout.dns()).unwrap();
        migration.step().unwrap();
        assert!(!layout.dns().exists());
    }

    #[test]
    fn the_pods_from_before_a_rollback_stay_unless_0_4_has_reached_a_master() {
        let directory = tempfile::tempdir().unwrap();
        let layout = worker_of_0_4(directory.path());
        let pods_after_upgrade = || {
            let persistence = reader(&layout.last_known());
            run(&layout, NODE, &persistence).unwrap();
            orlop_node::last_known::pods(&persistence, NODE).len()
        };
        assert_eq!(pods_after_upgrade(), 1);

        // 0.4 writes this file at each start.
        write(&network_file(&layout), r#"{"version":1,"podCIDR":"10.244.2.0/24"}"#);
        assert_eq!(pods_after_upgrade(), 1);

        write(&layout.dns(), r#"{"version":1}"#);
        assert_eq!(pods_after_upgrade(), 0);
    }

    #[test]
    fn config_maps_are_merged_and_damaged_files_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::former(directory.path());
        let pods = pods_directory(&layout);
        let pod = r#"{"version":1,"object":{"metadata":{"namespace":"shop","name":"web","uid":"a"}}}"#;
        write(&pods.join("a/pod.json"), pod);
        for (container, key, started) in [("c", "x", 1), ("d", "y", 3), ("e", "y", 2)] {
            let config_maps = json!({"gone": null, "m": {"data": {key: started.to_string()}}});
            let file = json!({"version": 1, "object": {"services": [["A", "1"]], "configMaps": config_maps}});
            let path = pods.join(format!("a/environment-{container}.json"));
            write(&path, &file.to_string());
            fs::File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(started)).unwrap();
        }
        let damaged = ["", "{", r#"{"version":2,"object":{}}"#, r#"{"version":1,"object":[]}"#, pod];
        for (uid, text) in damaged.into_iter().enumerate() {
            write(&pods.join(format!("{uid}/pod.json")), text);
        }
        write(&layout.dns(), r#"{"version":1,"services":{}}"#);
        write(&network_file(&layout), "");

        let persistence = reader(&layout.last_known());
        run(&layout, NODE, &persistence).unwrap();

        let config_map = |name| persistence.last_known(&CONFIG_MAPS, &named("shop", name));
        assert_eq!(config_map("m").unwrap()[0].to_value()["data"], json!({"x": "1", "y": "3"}));
        assert!(config_map("gone").unwrap().is_empty());
        assert!(config_map("unknown").is_none());
        assert_eq!(orlop_node::last_known::pods(&persistence, NODE).len(), 1);
        assert!(SavedObjects::load(&persistence).is_none());
        assert_eq!(pod_cidr(&persistence, NODE), None);
    }
}
