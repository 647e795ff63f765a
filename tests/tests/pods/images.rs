//! Who may run a pulled image, and how much of the disk an image may take.

use super::{events, pod};
use anyhow::{Context, Result, ensure};
use nix::sys::statvfs::statvfs;
use orlop_tests::{Cluster, Driver, Options, Running, artifact, eventually, on_both_drivers, succeed};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const PORT: &str = "5027";
const REGISTRY: &str = "127.0.0.1:5027";
const SECRET: &str = "imagePullSecrets: [{name: pull}]";

pub(super) fn start_registry(c: &Cluster, port: &str) -> Result<Running> {
    let mut command = c.command("python3");
    command.args(["-c", include_str!("registry.py"), port]);
    command.arg(artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?);
    let mut registry = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);

    let output = BufReader::new(registry.0.stdout.take().context("stdout")?);
    output.lines().next().context("the registry did not start")??;
    Ok(registry)
}

/// Creates a pod, and returns whether it ran or could not get its image.
fn runs(c: &Cluster, name: &str, spec: &str, image: &str, policy: &str) -> Result<bool> {
    let container = format!("{{name: c, image: '{image}', imagePullPolicy: {policy}, command: [cat, /tag]}}");
    c.apply(&pod(name, &format!("{spec}\nrestartPolicy: Never\ncontainers: [{container}]")))?;

    let outcome = eventually(name, || {
        let state = c.jsonpath(&["pod", name], "{.status.containerStatuses[0].state.*.reason}")?;
        let is_refused = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull"].contains(&state.as_str());
        Ok((is_refused || state == "Completed").then_some(!is_refused))
    });
    outcome.with_context(|| events(c))
}

pub(super) fn a_private_image_needs_credentials_even_if_it_is_on_the_node(c: &Cluster) -> Result<()> {
    let registry = start_registry(c, PORT)?;
    let server = format!("--docker-server={REGISTRY}");
    let login = [&server, "--docker-username=team", "--docker-password=example"];
    c.kubectl(&[&["create", "secret", "docker-registry", "pull"], &login[..]].concat())?;

    let image = format!("{REGISTRY}/private/model:1");
    ensure!(runs(c, "owner", SECRET, &image, "IfNotPresent")?, "{}", events(c));

    let by_digest = c.jsonpath(&["pod", "owner"], "{.status.containerStatuses[0].imageID}")?;
    let listed: serde_json::Value = serde_json::from_str(&c.orlop(&["image", "list", "-o", "json"])?)?;
    let mut images = listed["items"].as_array().into_iter().flatten();
    let listed = images.find(|it| it["references"][0] == image).context("the image is not listed")?;
    let by_id = listed["id"].as_str().context("id")?;
    for (name, image, policy) in [
        ("tag", &*image, "IfNotPresent"),
        ("digest", &by_digest, "IfNotPresent"),
        ("id", by_id, "Never"),
        ("alias", &format!("{REGISTRY}/empty/model:1"), "Always"),
    ] {
        ensure!(!runs(c, name, "", image, policy)?, "{image} ran without credentials");
    }

    let copy = format!("{REGISTRY}/private/copy:1");
    ensure!(runs(c, "copy", SECRET, &copy, "IfNotPresent")?, "{}", events(c));

    let public = format!("{REGISTRY}/public/model:2");
    c.orlop(&["image", "pull", &public])?;
    drop(registry);
    ensure!(runs(c, "public", "", &public, "Never")?, "{}", events(c));
    ensure!(runs(c, "again", SECRET, &by_digest, "IfNotPresent")?, "{}", events(c));
    Ok(())
}

on_both_drivers!(an_image_does_not_fill_the_disk);

fn an_image_does_not_fill_the_disk(driver: Driver) -> Result<()> {
    let args = vec!["--eviction-hard=imagefs.available<100Mi,imagefs.inodesFree<10000".to_owned()];
    let mut c = Cluster::start_with(Options { driver, args, without_image: true, ..Options::default() })?;
    let disk =
        c.dir().join(if driver == Driver::Runc { "data/containers/images" } else { "containerd/root" });

    c.stop()?;
    if let Some(containerd) = &mut c.containerd {
        containerd.kill();
    }
    succeed(
        Command::new("mount").args(["-t", "tmpfs", "-o", "size=256m,nr_inodes=25000", "small"]).arg(&disk),
    )?;
    if let Some(containerd) = &mut c.containerd {
        containerd.start()?;
    }
    c.restart()?;

    let _registry = start_registry(&c, PORT)?;
    for (tag, reserve) in [("large", "MiB must stay free"), ("many", "inodes must stay free")] {
        let out = c.try_orlop(&["image", "pull", &format!("{REGISTRY}/public/app:{tag}")])?;
        ensure!(!out.success && out.stderr.contains(reserve), "{out:?}");

        eventually("the space to be free again", || {
            let free = statvfs(&disk)?;
            let bytes = free.blocks_available() * free.fragment_size();
            Ok((bytes > 230 << 20 && free.files_available() > 23_000).then_some(()))
        })?;
    }
    c.orlop(&["image", "pull", &format!("{REGISTRY}/public/app:small")]).map(drop)
}
