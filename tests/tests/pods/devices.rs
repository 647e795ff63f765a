//! Devices reach containers through DRA, CDI and runtimes that wrap runc.

use super::{runs, sh, sleeper, told};
use anyhow::{Context, Result};
use orlop_tests::{Cluster, DraDriver, eventually};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const DEVICES: &str = "---
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec:
  driver: gpu.test
  nodeName: node-1
  pool: {name: node-1, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: gpu0}
  - {name: gpu1, allowMultipleAllocations: true, capacity: {memory: {value: 8Gi}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: both}
spec:
  devices:
    requests:
    - {name: whole, exactly: {deviceClassName: gpu}}
    - {name: part, exactly: {deviceClassName: gpu, capacity: {requests: {memory: 2Gi}}}}
";

#[test]
fn a_claims_devices_reach_its_containers_and_survive_a_restart() -> Result<()> {
    let mut c = Cluster::start()?;
    let driver = DraDriver::start(&c, "gpu.test")?;
    let pod = |name, request| {
        let claims = "resourceClaims: [{name: c, resourceClaimName: both}]";
        let script = "trap exit TERM; sleep 3600 & wait";
        sleeper(name, claims, &format!("resources: {{claims: [{{name: c, {request}}}]}}"), script)
    };
    c.apply(&[DEVICES, &pod("a", ""), &pod("b", "request: part")].join("---\n"))?;
    runs(&c, "a").and_then(|()| runs(&c, "b"))?;
    let share = c.jsonpath(&["resourceclaim", "both"], "{.status.allocation.devices.results[1].shareID}")?;
    let devices = |c: &Cluster, name| sh(c, name, "echo /dev/gpu* $PART_MEMORY $PART_SHARE");
    assert_eq!(devices(&c, "a")?, format!("/dev/gpu0 /dev/gpu1 2Gi {share}"));

    // The checkpoint is enough to restart a container and to release a shared claim.
    drop(driver);
    c.kill().and_then(|()| c.restart())?;
    c.kubectl(&["delete", "pod", "a", "--timeout=60s"])?;
    c.try_kubectl(&["exec", "b", "--", "kill", "1"])?;
    c.wait_for(
        &["pod", "b"],
        "{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}",
        "1 true",
    )?;
    assert_eq!(devices(&c, "b")?, format!("/dev/gpu1 2Gi {share}"));

    c.kubectl(&["delete", "pod", "b", "--wait=false"])?;
    told(&c, "Failed to unprepare dynamic resources: DRA driver gpu.test is not registered")?;
    let _driver = DraDriver::start(&c, "gpu.test")?;
    c.wait_for(&["resourceclaim", "both"], "{.metadata.name}{.status.allocation}", "both")?;
    assert_eq!(fs::read_dir(c.dir().join("cdi"))?.count(), 0);
    Ok(())
}

const HANDLER_FLAG: &str = "--runtime-handler=nvidia=";

/// Writes a runtime that logs its operations and runs runc. Returns the flag that makes it the handler `nvidia`.
pub(super) fn write_runc_wrapper(directory: &Path) -> Result<String> {
    let wrapper = directory.join("wrapper");
    let script = "#!/bin/sh\nfor a; do case $a in run|create|start|delete) echo $a >>$0.log; esac; done\nexec runc \"$@\"\n";
    fs::write(&wrapper, script)?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    Ok(format!("{HANDLER_FLAG}{}", wrapper.display()))
}

pub(super) fn a_runtime_that_wraps_runc_gets_the_oci_operations_and_no_unrequested_gpu(
    c: &Cluster,
) -> Result<()> {
    let wrapper =
        c.args.iter().find_map(|arg| arg.strip_prefix(HANDLER_FLAG)).context("the node has no wrapper")?;
    c.wait_for(&["runtimeclass", "nvidia"], "{.handler}", "nvidia")?;
    let container = "tty: true, env: [{name: NVIDIA_VISIBLE_DEVICES, value: all}]";
    c.apply(&sleeper("a", "runtimeClassName: nvidia", container, "true"))?;
    runs(c, "a")?;
    assert_eq!(sh(c, "a", "echo $NVIDIA_VISIBLE_DEVICES")?, "void");
    told(c, "gets no GPU, because it requested none")?;
    c.kubectl(&["delete", "pod", "a"])?;
    let log = format!("{wrapper}.log");
    eventually("three operations", || {
        Ok((fs::read_to_string(&log)? == "create\nstart\ndelete\n").then_some(()))
    })
}
