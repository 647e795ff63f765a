//! A module that is too large for its PluginRevision: rollbacks and restarts do not need its source.

use anyhow::{Context, Result, ensure};
use orlop_plugin_fixtures::{admission, controller, section};
use orlop_tests::{Cluster, binary, capture, eventually};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// Incompressible bytes that make the module too large.
const NOISE: usize = 1 << 20;

fn large(body: &str) -> Vec<u8> {
    with_noise(admission::plugin("Door", body), NOISE)
}

pub(super) fn with_noise(mut module: Vec<u8>, bytes: usize) -> Vec<u8> {
    let mut state = 7_u64;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    });
    section(&mut module, "noise", &noise.take(bytes).collect::<Vec<u8>>());
    module
}

/// Runs `orlop plugin apply --at` for the plugin `door`, and deletes the file afterwards.
fn apply(c: &Cluster, name: &str, module: &[u8]) -> Result<String> {
    let file = c.dir().join(name);
    fs::write(&file, module)?;
    let path = file.to_string_lossy().into_owned();
    let out =
        capture(c.command(binary()?).args(["plugin", "apply", "--name", "door", "--at", &path]).arg(&file))?;
    ensure!(out.success && out.stdout.contains("is active"), "{name}: {out:?}\n{}", c.log_tail());
    fs::remove_file(&file)?;
    c.jsonpath(&["plugin", "door"], "{.status.activeDigest}")
}

fn kept(c: &Cluster, digest: &str) -> Result<PathBuf> {
    let hex = digest.strip_prefix("sha256:").context("a digest")?;
    Ok(c.dir().join("data/plugin-modules").join(format!("{hex}.wasm")))
}

/// Whether a pod can be created. It is never run.
fn enters(c: &Cluster, name: &str) -> Result<bool> {
    let out = c.try_apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  schedulerName: nobody\n  \
         containers: [{{name: c, image: none}}]\n"
    ))?;
    ensure!(out.success || out.stderr.contains("denied by an admission plugin"), "{name}: {out:?}");
    Ok(out.success)
}

fn pin(c: &Cluster, number: u64, digest: &str) -> Result<()> {
    let patch = format!("{{\"spec\":{{\"revision\":{number}}}}}");
    c.kubectl(&["patch", "plugin", "door", "--type=merge", "-p", &patch])?;
    c.wait_for(&["plugin", "door"], "{.status.activeDigest}", digest)
}

#[test]
fn a_large_module_is_rolled_back_and_restarted_without_its_source() -> Result<()> {
    let mut c = Cluster::dev(&["--nodes=1"])?;
    let open = apply(&c, "one.wasm", &large(admission::ALLOW))?;
    c.wait_for(&["pluginrevision", "door-1"], "{.spec.digest}", &open)?;
    ensure!(c.jsonpath(&["pluginrevision", "door-1"], "{.spec.module}")?.is_empty(), "it is too large");
    let shut = apply(&c, "two.wasm", &large(admission::DENY))?;
    for digest in [&open, &shut] {
        let file = kept(&c, digest)?;
        ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600, "{}", file.display());
    }
    ensure!(!enters(&c, "before")?);

    // The source files are gone, but the plugin still checks the first accepted request.
    c.kill()?;
    c.restart()?;
    ensure!(!enters(&c, "still")?);
    // No revision is on standby now.
    pin(&c, 1, &open)?;
    ensure!(enters(&c, "open")?);
    c.stop()?;
    c.restart()?;
    c.wait_for(&["plugin", "door"], "{.status.activeDigest}", &open)?;
    ensure!(enters(&c, "again")?);
    pin(&c, 2, &shut)?;
    ensure!(!enters(&c, "closed")?);

    // Modules that no revision uses are deleted from the disk.
    c.kubectl(&["delete", "plugin", "door"])?;
    eventually("the modules to be removed", || {
        Ok((!kept(&c, &open)?.exists() && !kept(&c, &shut)?.exists()).then_some(()))
    })
    .with_context(|| c.log_tail())
}

#[test]
fn a_large_confined_controller_is_installed_with_its_crd_and_deleted() -> Result<()> {
    let c = Cluster::dev(&["--nodes=1"])?;
    let file = c.dir().join("widgets.wasm");
    let mut module = with_noise(controller::widgets("color"), 3 * NOISE);
    for expected in ["uploaded 4 of", "uploaded 1 of"] {
        section(&mut module, "edit", b"x");
        fs::write(&file, &module)?;
        let arguments = ["plugin", "apply", "--grant", "--namespaces=default"];
        let out = capture(c.command(binary()?).args(arguments).arg(&file))?;
        ensure!(
            out.stdout.contains(expected) && out.stdout.contains("is active"),
            "{out:?}\n{}",
            c.log_tail()
        );
    }

    c.apply(
        "apiVersion: example.org/v1\nkind: Widget\ncolor: red\n\
         metadata: {name: a, finalizers: [example.org/cleanup, example.org/other]}\n",
    )?;
    let refused = capture(c.command(binary()?).args(["plugin", "delete", "widgets"]))?;
    ensure!(!refused.success && refused.stderr.contains("Widget default/a"), "{refused:?}");

    let deleted = capture(c.command(binary()?).args(["plugin", "delete", "widgets", "--finalizers=remove"]))?;
    ensure!(deleted.success, "{deleted:?}");
    c.wait_for(&["widget", "a"], "{.color} {.metadata.finalizers[*]}", "red example.org/other")
}
