//! Every image that containerd unpacks gives the same file tree with Orlop.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, binary, capture, repository, succeed};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The image's layers in overlayfs' notation.
fn lower_directories(store: &Path, tag: &str) -> Result<String> {
    let index: Value = serde_json::from_slice(&fs::read(store.join("index.json"))?)?;
    let image = index["images"].as_array().into_iter().flatten().find(|image| image["repo_tags"][0] == tag);
    let mut directories = Vec::new();
    for layer in image.and_then(|image| image["layers"].as_array()).context("not in the index")?.iter().rev()
    {
        let name = layer.as_str().and_then(|digest| digest.get(7..31)).context("not a digest")?;
        let directory = store.join("layers").join(name).display().to_string();
        if !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    Ok(directories.join(":"))
}

#[test]
fn layers_unpack_as_with_containerd() -> Result<()> {
    orlop_tests::install::apt(&["containerd", "python3"])?;
    let cluster = Cluster::on(Driver::Containerd, &[])?;
    let socket = cluster.containerd.as_ref().context("no containerd")?.socket();
    let script = repository().join("tests/acceptance/tests/images/layers.py");
    let [archives, data, root] = ["archives", "own", "root"].map(|name| cluster.dir().join(name));
    [&archives, &root].into_iter().try_for_each(fs::create_dir)?;
    succeed(Command::new("python3").arg(&script).arg("write").arg(&archives))?;
    let describe = |mount: &str| {
        let line = format!("{mount} \"$1\" >&2 && python3 \"$0\" describe \"$1\"");
        succeed(Command::new("unshare").args(["--mount", "sh", "-c", &line]).args([&script, &root]))
    };
    let (mut compared, mut differences) = (0, Vec::new());
    for archive in fs::read_dir(&archives)? {
        let archive = archive?.path();
        let tag = format!("localhost/{}:1", archive.file_stem().unwrap_or_default().display());
        let theirs = cluster.try_orlop(&["image", "import", &archive.to_string_lossy()])?;
        if !theirs.success {
            ensure!(tag.contains("random"), "containerd rejects {tag}: {}", theirs.stderr);
            continue;
        }
        ensure!(theirs.stdout.trim() == tag, "the import of {tag} printed {:?}", theirs.stdout);
        let ours = capture(
            cluster.command(binary()?).args(["image", "import", "--data-dir"]).args([&data, &archive]),
        )?;
        ensure!(ours.success, "Orlop rejects {tag}: {}", ours.stderr);
        let expected = describe(&format!("ctr -a {} -n k8s.io images mount {tag}", socket.display()))?;
        succeed(
            Command::new("ctr")
                .arg("-a")
                .arg(&socket)
                .args(["-n", "k8s.io", "images", "unmount", "--rm"])
                .arg(&root),
        )?;
        let lower = lower_directories(&data.join("containers/images"), &tag)?;
        let found = describe(&format!("mount -t overlay -o lowerdir={lower} overlay"))?;
        if found != expected {
            differences.push(format!("{tag}\ncontainerd:\n{expected}Orlop:\n{found}"));
        }
        compared += 1;
    }
    println!("compared {compared} images");
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    ensure!(compared >= 25, "containerd accepted only {compared} images");
    Ok(())
}
