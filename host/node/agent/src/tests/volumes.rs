//! The directories, mounts and ownership of local volumes.

use super::*;
use crate::volumes::local_path::archive;
use crate::volumes::memory;
use nix::mount::{MsFlags, mount};
use nix::sys::statvfs::{FsFlags, statvfs};
use orlop_apimachinery::local_path::{CREATE_ON, REMOVE_ON};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Binds the claim `name` to a volume of that name, and returns its directory.
fn bind(c: &Cluster, name: &str, labels: &Value) -> PathBuf {
    let path = c.config.local_path_dir.join(name);
    let claim = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"volumeName": name}});
    let uid = c.api.put(&PERSISTENT_VOLUME_CLAIMS, claim).unwrap().uid().to_owned();
    c.api
        .modify(&PERSISTENT_VOLUME_CLAIMS, "default", name, |claim| {
            claim["status"] = json!({"phase": "Bound"})
        })
        .unwrap();
    let spec = json!({"claimRef": {"uid": uid}, "local": {"path": path}});
    let metadata = json!({"name": name, "labels": labels});
    c.api.put(&PERSISTENT_VOLUMES, json!({"metadata": metadata, "spec": spec})).unwrap();
    path
}

fn user_of(claim: &str) -> Value {
    json!({
        "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}],
        "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": claim}}],
    })
}

#[tokio::test]
async fn a_lost_directory_is_reported_and_not_created_again() {
    let mut c = Cluster::new();
    let path = bind(&c, "data", &json!({CREATE_ON: "node-a"}));
    c.start();
    c.create("first", user_of("data"));
    c.until_ready("first").await;
    // The mock API changes no labels through `/status`; the cluster test of volumes covers the node's write.
    c.api
        .modify(&PERSISTENT_VOLUMES, "", "data", |volume| volume["metadata"]["labels"][CREATE_ON] = json!(""))
        .unwrap();
    std::fs::remove_dir(&path).unwrap();
    c.create("second", user_of("data"));
    c.until_event("FailedMount", "of volume data is missing on node node-a").await;
    assert!(!path.exists());
    c.stop().await;
}

#[tokio::test]
async fn volumes_of_the_first_release_keep_working() {
    let mut c = Cluster::new();
    c.create("new", user_of("new"));
    bind(&c, "new", &json!({}));
    std::fs::create_dir_all(bind(&c, "kept", &json!({}))).unwrap();
    c.create("kept", user_of("kept"));
    c.start();
    c.until_ready("new").await;
    c.until_ready("kept").await;
    c.stop().await;
}

#[tokio::test]
async fn volumes_and_logs_have_the_kubelets_paths_and_are_removed_with_the_pod() {
    let mut c = Cluster::new();
    let data = bind(&c, "pv", &json!({CREATE_ON: "node-a"}));
    let foreign = [c.config.kubelet_dir.join("pods/other"), c.config.log_root.join("pods/a_b_other")];
    foreign.iter().for_each(|directory| std::fs::create_dir_all(directory).unwrap());
    let mut spec = user_of("pv");
    spec["volumes"].as_array_mut().unwrap().push(json!({"name": "work", "emptyDir": {}}));
    spec["containers"][0]["volumeMounts"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "work", "mountPath": "/w"}));
    c.start();
    let uid = c.create("web", spec);
    c.until_ready("web").await;
    std::fs::write(data.join("f"), "kept").unwrap();
    let pod = c.config.kubelet_dir.join("pods").join(&uid);
    let logs = c.config.log_root.join(format!("pods/default_web_{uid}"));
    let link = c.config.log_root.join(format!("containers/web_default_c-{}.log", c.runtime.running("c")[0]));
    assert!(pod.join("volumes/kubernetes.io~local-volume/pv/f").exists());
    assert!(pod.join("volumes/kubernetes.io~empty-dir/work").is_dir());
    assert_eq!(std::fs::read_link(&link).unwrap(), logs.join("c/0.log"));
    c.delete("web").await;
    eventually("its files are gone", || !(pod.exists() || logs.exists() || link.is_symlink())).await.unwrap();
    assert!(data.join("f").exists() && foreign.iter().all(|directory| directory.exists()));
    c.stop().await;
}

/// Mounts a file system that contains `file`, and then changes the mount with `flags`.
fn disk(at: &Path, flags: MsFlags) {
    memory::mount_at(at, 1 << 20).unwrap();
    fs::write(at.join("file"), "data").unwrap();
    mount(None::<&str>, at, None::<&str>, flags, None::<&str>).unwrap();
}

#[tokio::test]
async fn a_disk_below_a_sub_path_stays_mounted() {
    for propagation in ["None", "Bidirectional"] {
        let mut c = Cluster::new();
        let data = bind(&c, "data", &json!({}));
        disk(&data, MsFlags::MS_SHARED);
        disk(&data.join("sub/disk"), MsFlags::MS_SHARED);
        let mut spec = user_of("data");
        spec["containers"][0]["volumeMounts"][0]["subPath"] = json!("sub");
        spec["containers"][0]["volumeMounts"][0]["mountPropagation"] = json!(propagation);
        c.start();
        let uid = c.create("web", spec);
        c.until_ready("web").await;

        c.runtime.exit(&c.runtime.running("c")[0], 1);
        c.until("web", "it restarts", |pod| pod["status"]["containerStatuses"][0]["restartCount"] == 1).await;
        c.delete("web").await;
        eventually("its files are gone", || !c.config.pod_dir(&uid).exists()).await.unwrap();
        assert!(data.join("sub/disk/file").exists(), "{propagation}");
        c.stop().await;
    }
}

#[tokio::test]
async fn fs_group_skips_volumes_in_use_other_file_systems_and_read_only_disks() {
    let mut c = Cluster::new();
    let data = bind(&c, "data", &json!({}));
    disk(&data.join("share"), MsFlags::MS_SHARED);
    disk(&bind(&c, "fixed", &json!({})), MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY);
    c.start();

    for (pod, claim, group) in [("db", "data", 999), ("backup", "data", 2000), ("reader", "fixed", 100)] {
        let mut spec = user_of(claim);
        spec["securityContext"] = json!({"fsGroup": group});
        c.create(pod, spec);
        c.until_ready(pod).await;
    }

    assert_eq!(
        [".", "share", "share/file"].map(|path| data.join(path).metadata().unwrap().gid()),
        [999, 0, 0]
    );
    c.until_event("AlreadyMountedVolume", "keeps group 999").await;
    c.until_event("FailedFSGroup", "Read-only").await;
    c.stop().await;
}

#[tokio::test]
async fn mount_options_apply_to_the_container_and_not_to_the_host() {
    let mut c = Cluster::new();
    let data = bind(&c, "data", &json!({}));
    disk(&data, MsFlags::MS_REMOUNT | MsFlags::MS_NOSUID);
    c.api
        .modify(&PERSISTENT_VOLUMES, "", "data", |pv| {
            pv["spec"]["mountOptions"] = json!(["noatime,ro", "discard"])
        })
        .unwrap();
    c.start();
    c.create("web", user_of("data"));
    c.until_ready("web").await;

    let mounts = c.runtime.config_of(&c.runtime.running("c")[0]).mounts;
    let mount = mounts.iter().find(|mount| mount.container_path == "/d").unwrap();
    let added = FsFlags::ST_NOATIME | FsFlags::ST_RDONLY;
    assert!(
        mount.readonly && statvfs(&mount.host_path).unwrap().flags().contains(added | FsFlags::ST_NOSUID)
    );
    assert!(!statvfs(&data).unwrap().flags().intersects(added));
    c.until_event("UnsupportedMountOption", "discard").await;
    c.stop().await;
}

#[tokio::test]
async fn no_volume_is_created_or_reported_as_removed_while_its_disk_is_not_mounted() {
    let mut c = Cluster::new();
    let point = c.dir.path().join("disk");
    c.config.local_path_dir = point.join("volumes");
    disk(&point, MsFlags::MS_SHARED);
    c.start();
    c.create("unrelated", one());
    c.until_ready("unrelated").await;
    c.stop().await;

    nix::mount::umount2(&point, nix::mount::MntFlags::MNT_DETACH).unwrap();
    let new = bind(&c, "new", &json!({CREATE_ON: "node-a"}));
    bind(&c, "old", &json!({REMOVE_ON: "node-a"}));
    let release = |volume: &mut Value| {
        volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
        volume["status"] = json!({"phase": "Released"});
    };
    c.api.modify(&PERSISTENT_VOLUMES, "", "old", release).unwrap();
    c.start();
    c.create("web", user_of("new"));
    c.until_event("FailedMount", "is not mounted").await;
    let status = || c.api.peek(&PERSISTENT_VOLUMES, "", "old").unwrap().to_value()["status"].to_string();
    eventually("the removal fails", || status().contains("is not mounted")).await.unwrap();
    assert!(!c.config.local_path_dir.exists());

    disk(&point, MsFlags::MS_SHARED);
    c.until_ready("web").await;
    assert!(new.is_dir());
    c.stop().await;
}

#[tokio::test]
async fn a_replacement_gets_its_fs_group_once_the_force_deleted_pod_has_stopped() {
    let mut c = Cluster::new();
    let data = bind(&c, "data", &json!({}));
    fs::create_dir_all(&data).unwrap();
    let with_group = |group: u32| {
        let mut spec = user_of("data");
        spec["securityContext"] = json!({"fsGroup": group});
        spec
    };
    c.start();
    c.create("db", with_group(999));
    c.until_ready("db").await;

    c.runtime.hold_stops(true);
    c.force_delete("db").await;
    c.create("db", with_group(2000));
    c.until_event("FailedMount", "waiting for a terminating pod").await;
    assert_eq!(data.metadata().unwrap().gid(), 999);

    c.runtime.hold_stops(false);
    c.until_ready("db").await;
    assert_eq!(data.metadata().unwrap().gid(), 2000);
    c.stop().await;
}

#[tokio::test]
async fn a_volume_that_no_container_uses_is_set_up_only_for_an_ephemeral_container() {
    let mut c = Cluster::new();
    let directory = c.config.root_dir.join("on-demand");
    let mut spec = one();
    spec["volumes"] = json!([
        {"name": "absent", "configMap": {"name": "absent"}},
        {"name": "host", "hostPath": {"path": directory, "type": "DirectoryOrCreate"}},
    ]);
    c.start();
    c.create("web", spec);
    c.until_ready("web").await;
    assert!(!directory.exists());

    let debugger =
        json!({"name": "d", "image": "busybox:1", "volumeMounts": [{"name": "host", "mountPath": "/h"}]});
    c.api
        .modify(&PODS, "default", "web", |pod| pod["spec"]["ephemeralContainers"] = json!([debugger]))
        .unwrap();
    eventually("the ephemeral container runs", || !c.runtime.running("d").is_empty()).await.unwrap();
    assert!(directory.exists());
    c.stop().await;
}

#[tokio::test]
async fn a_missing_source_stops_neither_other_volumes_nor_restarts() {
    let mut c = Cluster::new();
    for name in ["gone", "live"] {
        c.api
            .put(
                &CONFIG_MAPS,
                json!({"metadata": {"name": name, "namespace": "default"}, "data": {"a": "1"}}),
            )
            .unwrap();
    }
    let mut spec = one();
    spec["volumes"] = ["gone", "live"].map(|name| json!({"name": name, "configMap": {"name": name}})).into();
    spec["containers"][0]["volumeMounts"] =
        ["gone", "live"].map(|name| json!({"name": name, "mountPath": name})).into();

    c.start();
    let uid = c.create("web", spec);
    c.until_ready("web").await;
    let volumes = c.config.pod_dir(&uid).join("volumes/kubernetes.io~configmap");
    let has =
        |file: &str, text: &str| fs::read_to_string(volumes.join(file)).is_ok_and(|found| found == text);

    c.client().delete(ResourceRef::new(&CONFIG_MAPS, "default", "gone"), &Default::default()).await.unwrap();
    c.until_event("FailedMount", "configmap \"gone\" not found").await;
    c.api.modify(&CONFIG_MAPS, "default", "live", |map| map["data"]["a"] = json!("2")).unwrap();
    eventually("the other volume is updated", || has("live/a", "2")).await.unwrap();

    c.stop().await;
    c.runtime.exit(&c.runtime.running("c")[0], 1);
    c.api.modify(&CONFIG_MAPS, "default", "live", |map| map["data"]["a"] = json!("3")).unwrap();
    c.start();
    eventually("the container restarts", || !c.runtime.running("c").is_empty()).await.unwrap();
    eventually("a new agent updates it too", || has("live/a", "3")).await.unwrap();
    assert!(has("gone/a", "1"));
    c.stop().await;
}

#[tokio::test]
async fn the_mount_point_of_a_missing_disk_is_neither_backed_up_nor_used() {
    let mut c = Cluster::new();
    let data = bind(&c, "data", &json!({}));
    fs::create_dir_all(&data).unwrap();
    fs::write(&c.config.disk_record, data.to_str().unwrap()).unwrap();

    let volume = c.api.peek(&PERSISTENT_VOLUMES, "", "data").unwrap();
    let pods = crate::registry::Registry::default();
    let archiver = archive::Archiver { config: &c.config, pods: &pods, runtime: &c.runtime };
    let exported = archiver.back_up(&volume, 0, std::io::sink());
    assert!(exported.is_err_and(|error| error.to_string().contains("is not mounted")));

    c.start();
    c.create("web", user_of("data"));
    c.until_event("FailedMount", "is not mounted").await;
    c.stop().await;
}

#[tokio::test]
async fn a_static_local_volume_waits_for_its_disk() {
    let mut c = Cluster::new();
    let disk = bind(&c, "data", &json!({}));
    fs::create_dir_all(&disk).unwrap();
    fs::write(&c.config.disk_record, disk.to_str().unwrap()).unwrap();
    c.config.local_path_dir.set_file_name("elsewhere");

    c.start();
    c.create("web", user_of("data"));
    c.until_event("FailedMount", "is not mounted").await;
    c.stop().await;
}
