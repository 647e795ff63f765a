//! Data directories from earlier releases open without loss.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Options};

#[test]
fn the_data_directory_of_4e9cf5e_opens_without_loss() -> Result<()> {
    // The directory also contains the images, so nothing is imported.
    let options = Options { data: Some("4e9cf5e.tar.gz"), without_image: true, ..Options::default() };
    let c = Cluster::start_with(options)?;
    for (object, path, value) in [
        ("configmap/settings", "{.data.colour}", "blue"),
        ("secret/password", "{.data.word}", "aHVzaA=="),
        ("boat/one", "{.spec.length}", "3"),
    ] {
        ensure!(c.jsonpath(&["-n", "kept", object], path)? == value, "{object} {path}");
    }
    // To the containers this looks like a reboot: each restarts in its existing pod.
    c.wait_for(&["-n", "kept", "pod/keeper"], "{.status.containerStatuses[0].restartCount}", "1")?;
    c.kubectl(&["-n", "kept", "wait", "--for=condition=Ready", "pod/keeper", "--timeout=60s"])?;
    let seen = "cat /secret/word /settings/colour /scratch/note";
    let seen = c.kubectl(&["-n", "kept", "exec", "keeper", "--", "sh", "-c", seen])?;
    ensure!(seen == "hushbluehello\n", "{seen}");
    let old = c.kubectl(&["-n", "kept", "logs", "keeper", "--previous"])?;
    ensure!(old == "began\n", "{old}");
    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    // Both are deleted like pods of this version.
    c.kubectl(&["delete", "namespace", "kept", "--timeout=60s"])?;
    c.kubectl(&["delete", "deployment", "web", "--cascade=foreground", "--timeout=60s"])?;
    let images = c.orlop(&["image", "list"])?;
    ensure!(images.contains("docker.io/library/busybox:latest"), "{images}");
    Ok(())
}
