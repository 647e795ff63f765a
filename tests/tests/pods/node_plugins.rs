//! A CSI driver that bind-mounts a directory, and a device plugin whose devices are `/dev/zero`, both on one socket.

use super::{runs, sh, sleeper, told};
use anyhow::{Result, ensure};
use futures::{StreamExt, stream};
use nix::mount::{MsFlags, mount, umount};
use orlop_grpc::{Call, Reply, Status};
use orlop_tests::{Cluster, Driver, eventually, on_both_drivers};
use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tokio::runtime::Runtime;

orlop_grpc::messages! {
    Texts { first: String = 1, second: String = 2, third: String = 3, fourth: String = 4 }
    List { items: Vec<Texts> = 1 }
    Publish { target: String = 4, secrets: Map = 7, context: Map = 8 }
    Capabilities { each: Vec<u8> = 1 }
    Grants { containers: Vec<Grant> = 1 }
    Grant { envs: Map = 1, devices: Vec<Texts> = 3 }
}

fn texts(all: [&str; 4]) -> Texts {
    let [first, second, third, fourth] = all.map(str::to_owned);
    Texts { first, second, third, fourth }
}

fn answer(call: &Call, info: [&str; 4], dir: &Path) -> Result<Reply> {
    if call.method.ends_with("Volume") {
        ensure!(!dir.join("broken").exists(), "the server is gone");
        write!(
            fs::File::options().create(true).append(true).open(dir.join("calls"))?,
            "{} ",
            &call.method[4..call.method.len() - 6]
        )?;
    }
    Ok(match call.method.as_str() {
        "GetInfo" => Reply::one(&texts(info)),
        "NodeGetInfo" => Reply::one(&texts(["id-1", "", "", ""])),
        // One RPC capability, of type 1: STAGE_UNSTAGE_VOLUME.
        "NodeGetCapabilities" => Reply::one(&Capabilities { each: vec![0x0a, 2, 8, 1] }),
        "NodePublishVolume" => {
            let Publish { target, secrets, context } = call.request()?;
            fs::create_dir_all(&target).and(fs::create_dir_all(dir.join("disk")))?;
            fs::write(dir.join("disk").join(&context["csi.storage.k8s.io/pod.name"]), &secrets["key"])?;
            Reply::one(&mount(
                Some(&dir.join("disk")),
                &*target,
                None::<&str>,
                MsFlags::MS_BIND,
                None::<&str>,
            )?)
        }
        "NodeUnpublishVolume" => Reply::one(&umount(&*call.request::<Texts>()?.second)?),
        "ListAndWatch" => {
            let items = [("d0", "Unhealthy"), ("d1", "Healthy"), ("d2", "Healthy")]
                .map(|(id, health)| texts([id, health, "", ""]))
                .into();
            Reply::many(stream::iter([List { items }]).chain(stream::pending()))
        }
        "Allocate" => {
            write!(fs::File::options().create(true).append(true).open(dir.join("calls"))?, "Allocate ")?;
            let envs = [("DEVICE".to_owned(), call.request::<List>()?.items.remove(0).first)].into();
            Reply::one(&Grants {
                containers: vec![Grant { envs, devices: vec![texts(["/dev/thing", "/dev/zero", "r", ""])] }],
            })
        }
        _ => Reply::one(&()),
    })
}

fn plugin(c: &Cluster, info: [&'static str; 4]) -> Result<Runtime> {
    let (runtime, dir) = (Runtime::new()?, c.dir().to_owned());
    let listener = runtime
        .block_on(async { orlop_grpc::listen(&dir.join("data/node/kubelet/plugins_registry/p.sock")) })?;
    runtime.spawn(orlop_grpc::serve(listener, move |call| {
        answer(&call, info, &dir).map_err(|e| Status::internal(e.to_string()))
    }));
    Ok(runtime)
}

const STORAGE: &str = "---
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: disk.test}, spec: {attachRequired: false, podInfoOnMount: true}}
---
{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {key: open}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  csi: {driver: disk.test, volumeHandle: h, nodePublishSecretRef: {namespace: default, name: s}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: '', accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

#[test]
fn a_volume_stays_staged_until_its_last_pod_is_gone() -> Result<()> {
    let mut c = Cluster::start()?;
    c.apply(STORAGE)?;
    for name in ["a", "b"] {
        c.apply(&sleeper(
            name,
            "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]",
            "volumeMounts: [{name: v, mountPath: /v}]",
            "true",
        ))?;
    }
    told(&c, "driver name disk.test not found")?;
    let _driver = plugin(&c, ["CSIPlugin", "disk.test", "", "1.0.0"])?;
    c.wait_for(&["csinode", "node-1"], "{.spec.drivers[0].nodeID}", "id-1")?;
    runs(&c, "a").and_then(|()| runs(&c, "b"))?;
    assert_eq!(sh(&c, "a", "cat /v/b")?, "open");
    c.kubectl(&["delete", "pod", "a"])?;
    fs::write(c.dir().join("broken"), "")?;
    c.kubectl(&["delete", "pod", "b", "--timeout=60s"])?;
    told(&c, "the node keeps trying")?;
    c.kill()?;
    fs::remove_file(c.dir().join("broken"))?;
    c.restart()?;
    let calls = eventually("the unstaging", || {
        Ok(fs::read_to_string(c.dir().join("calls")).ok().filter(|calls| calls.ends_with("Unstage ")))
    })?;
    assert_eq!(calls, "Stage Publish Stage Publish Unpublish Unpublish Unstage ");
    ensure!(c.dir().join("disk/a").exists());
    Ok(())
}

/// This must be the only case in its cluster that has PersistentVolumes.
pub(super) fn fs_group_does_not_change_a_csi_volume_that_is_in_use(c: &Cluster) -> Result<()> {
    let storage = STORAGE.replace("namespace: default", &format!("namespace: {}", c.namespace()));
    c.apply(&storage.replace("podInfoOnMount: true", "podInfoOnMount: true, fsGroupPolicy: File"))?;
    let _driver = plugin(c, ["CSIPlugin", "disk.test", "", "1.0.0"])?;
    let group_after_start = |name: &str, group: u32| {
        let volumes = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
        let spec = format!("securityContext: {{fsGroup: {group}}}\n{volumes}");
        c.apply(&sleeper(name, &spec, "volumeMounts: [{name: v, mountPath: /v}]", "true"))?;
        runs(c, name)?;
        anyhow::Ok(fs::metadata(c.dir().join("disk/db"))?.gid())
    };

    assert_eq!(group_after_start("db", 999)?, 999);
    assert_eq!(group_after_start("backup", 2000)?, 999);
    told(c, "keeps group 999")?;

    c.kubectl(&["delete", "pod", "db", "backup", "--force"])?;
    assert_eq!(group_after_start("db", 3000)?, 3000);
    Ok(())
}

on_both_drivers!(no_two_pods_have_one_device_or_processor);

fn no_two_pods_have_one_device_or_processor(driver: Driver) -> Result<()> {
    let mut c = Cluster::on(driver, &["--cpu-manager-policy=static"])?;
    let devices = plugin(&c, ["DevicePlugin", "example.com/thing", "", "v1beta1"])?;
    let counts = r"{.status.capacity.example\.com/thing} {.status.allocatable.example\.com/thing}";
    c.wait_for(&["node", "node-1"], counts, "3 2")?;
    c.apply(&sleeper(
        "a",
        "",
        "resources: {limits: {example.com/thing: 1}}",
        "trap exit TERM; sleep 3600 & wait",
    ))?;
    runs(&c, "a")?;
    let cpus = |c: &Cluster, name| -> Result<u128> {
        Ok(u128::from_str_radix(&sh(c, name, "grep Cpus_allowed: /proc/1/status | cut -f2 | tr -d ,")?, 16)?)
    };
    let all = cpus(&c, "a")?;
    c.kill().and_then(|()| c.restart())?;
    c.apply(&sleeper("b", "", "resources: {limits: {example.com/thing: 1, cpu: 1, memory: 64Mi}}", "true"))?;
    runs(&c, "b")?;
    let device = |name| sh(&c, name, "test -c /dev/thing && echo $DEVICE");
    assert_eq!([device("a")?, device("b")?], ["d1", "d2"]);

    // A restart uses the response that the first agent saved.
    c.try_kubectl(&["exec", "a", "--", "kill", "1"])?;
    c.wait_for(&["pod", "a"], "{.status.containerStatuses[0]['restartCount', 'ready']}", "1 true")?;
    assert_eq!(device("a")?, "d1");
    assert_eq!(fs::read_to_string(c.dir().join("calls"))?, "Allocate Allocate ");

    let own = cpus(&c, "b")?;
    assert_eq!(own.count_ones(), 1);
    eventually("a to leave it", || Ok((cpus(&c, "a")? == all - own).then_some(())))?;
    c.kubectl(&["delete", "pod", "b"])?;
    eventually("a to have it back", || Ok((cpus(&c, "a")? == all).then_some(())))?;
    drop(devices);
    c.wait_for(&["node", "node-1"], counts, "0 0")
}
