//! Converts the checkpoints of release 0.4, in which the agent, DNS and the pod network each had their own.
//!
//! The old files are removed afterwards, so that 0.4 never finds outdated objects after a rollback. The next upgrade
//! converts what it has written meanwhile. A damaged file is skipped, as 0.4 skips it.
//!
//! Running pods need DNS and their network during a rollback too. A process that stops cannot know which release starts
//! next, so it always [hands over](hand_over) those two files.

use crate::directories::Layout;
use orlop_apimachinery::Object;
use orlop_apimachinery::raw::JsonText;
use orlop_client::Persistence;
use orlop_dns::SavedObjects;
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
    layout.network_state().join("network.json")
}

/// Converts the files that exist, and removes them. Blocks.
///
/// If the disk does not take all objects, this process has them in memory, and the files stay for another attempt.
pub(super) fn run(layout: &Layout, node: &str, persistence: &Persistence) -> io::Result<()> {
    let network = import_network(layout, node, persistence);
    let pods = import_pods(layout, node, persistence);
    let dns = read_dns(&layout.dns()).map_or(Ok(()), |objects| objects.import(persistence));
    network.and(pods).and(dns)?;

    // This file goes first, because without the pods' directory it says that there are no pods.
    remove(&network_file(layout), |path| fs::remove_file(path));

    // If the removal is interrupted, the rest must not be taken for all pods.
    let directory = pods_directory(layout);
    let converted = directory.with_extension("converted");
    remove(&directory, |path| fs::rename(path, &converted));
    remove(&converted, |path| fs::remove_dir_all(path));

    remove(&layout.dns(), |path| fs::remove_file(path));
    Ok(())
}

fn import_network(layout: &Layout, node: &str, persistence: &Persistence) -> io::Result<()> {
    let Some(pod_cidr) = read_pod_cidr(layout) else { return Ok(()) };

    let own = json!({"metadata": {"name": node}, "spec": {"podCIDR": pod_cidr}});
    persistence.import(&NODES, &named("", node), Vec::from_iter(object(&own)))
}

fn import_pods(layout: &Layout, node: &str, persistence: &Persistence) -> io::Result<()> {
    // If 0.4 has run without pods, those that were saved before a rollback are gone.
    let directory = pods_directory(layout);
    let has_no_pods = !directory.exists() && read_pod_cidr(layout).is_some();
    let Some(pods) = read_pods(layout).or_else(|| has_no_pods.then(Vec::new)) else { return Ok(()) };

    let config_maps = import_config_maps(&directory, &pods, persistence);
    persistence.import(&PODS, &pods_of(node), pods).and(config_maps)
}

/// Writes what 0.4 needs to serve running pods until a master responds. Blocks.
pub(super) fn hand_over(layout: &Layout, node: &str, persistence: &Persistence) -> io::Result<()> {
    // Nothing was saved, or the data directory is gone.
    if !layout.last_known().is_dir() {
        return Ok(());
    }

    if let Some(objects) = SavedObjects::load(persistence) {
        write_dns(&layout.dns(), &objects)?;
    }
    if let Some(pod_cidr) = super::pod_cidr(persistence, node) {
        NetworkFile { pod_cidr: pod_cidr.to_string(), is_handover: true }
            .write_file(&network_file(layout))?;
    }
    Ok(())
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

    orlop_durable::write_unsynced(path, text, orlop_durable::PRIVATE)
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
    let mut config_maps = BTreeMap::<_, Option<UsedKeys>>::new();
    for pod in pods {
        let files = fs::read_dir(directory.join(pod.uid())).into_iter().flatten().flatten();
        let environments = files
            .filter(|file| file.file_name().as_encoded_bytes().starts_with(b"environment-"))
            .filter_map(|file| EnvironmentFile::read_file_or_warn(&file.path()));

        for (name, used) in environments.flat_map(|file| file.object.config_maps) {
            let merged = config_maps.entry((pod.namespace(), name)).or_default();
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

    fn old_files_exist(layout: &Layout) -> [bool; 3] {
        [pods_directory(layout), layout.dns(), network_file(layout)].map(|path| path.exists())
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
    fn the_checkpoints_of_a_worker_of_0_4_are_converted_and_removed() {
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

        // 0.4 can use the files of a handover, and this release only removes them.
        let persistence = reader(&layout.last_known());
        hand_over(&layout, NODE, &persistence).unwrap();
        let dns: DnsFile = serde_json::from_slice(&fs::read(layout.dns()).unwrap()).unwrap();
        assert_eq!((dns.services.len(), dns.slices.len()), (old.services.len(), old.slices.len()));
        let network = NetworkFile::read_file_or_warn(&network_file(&layout)).unwrap();
        assert_eq!(network.pod_cidr, "10.244.2.0/24");

        run(&layout, NODE, &persistence).unwrap();
        assert!(!layout.dns().exists() && !network_file(&layout).exists());
        assert_eq!(orlop_node::last_known::pods(&persistence, NODE).len(), 1);

        // After a rollback, 0.4 has run without pods.
        write(&network_file(&layout), r#"{"version":1,"podCIDR":"10.244.2.0/24"}"#);
        run(&layout, NODE, &persistence).unwrap();
        assert!(orlop_node::last_known::pods(&persistence, NODE).is_empty());
    }

    #[test]
    fn config_maps_are_merged_and_damaged_files_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::former(directory.path());
        let pods = pods_directory(&layout);
        let pod = r#"{"version":1,"object":{"metadata":{"namespace":"shop","name":"web","uid":"a"}}}"#;
        write(&pods.join("a/pod.json"), pod);
        for (container, key) in [("c", "x"), ("d", "y")] {
            let config_maps = json!({"gone": null, "m": {"data": {key: "1"}}});
            let file = json!({"version": 1, "object": {"services": [["A", "1"]], "configMaps": config_maps}});
            write(&pods.join(format!("a/environment-{container}.json")), &file.to_string());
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
        assert_eq!(config_map("m").unwrap()[0].to_value()["data"], json!({"x": "1", "y": "1"}));
        assert!(config_map("gone").unwrap().is_empty());
        assert!(config_map("unknown").is_none());
        assert_eq!(orlop_node::last_known::pods(&persistence, NODE).len(), 1);
        assert!(SavedObjects::load(&persistence).is_none());
        assert_eq!(pod_cidr(&persistence, NODE), None);
    }
}
