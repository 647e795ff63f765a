//! Bad input gets a clear error, and leaves no partial state.

use anyhow::{Result, ensure};

use orlop_tests::{Cluster, NetNs, binary, capture};
use std::fs;
use std::net::TcpListener;
use std::process::Command;

fn orlop(args: &[&str]) -> Result<orlop_tests::Output> {
    capture(Command::new(binary()?).args(args))
}

pub(crate) fn a_data_directory_that_is_in_use_foreign_or_incompatible_is_rejected(c: &Cluster) -> Result<()> {
    let data = c.dir().join("data");
    let out = capture(
        c.command(binary()?).args(["server", "--listen", "127.0.0.1:7443", "--data-dir"]).arg(&data),
    )?;
    ensure!(!out.success && out.stderr.contains("in use"), "{out:?}");

    let dir = tempfile::tempdir()?;
    fs::create_dir(dir.path().join("store"))?;
    fs::write(dir.path().join("store/notes.txt"), "mine")?;
    // The server sets up the pod network before it fails, so it needs its own network namespace.
    let host = NetNs::new()?;
    let out = capture(host.command(binary()?).args(["server", "--data-dir"]).arg(dir.path()))?;
    ensure!(!out.success && !out.stderr.contains("panicked"), "{out:?}");
    ensure!(fs::read_to_string(dir.path().join("store/notes.txt"))? == "mine", "left alone");
    Ok(())
}

#[test]
fn a_taken_port_is_named() -> Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    let out = orlop(&["server", "--data-dir", &data.to_string_lossy(), "--listen", &address])?;
    ensure!(!out.success && out.stderr.contains(&address), "{out:?}");
    Ok(())
}

#[test]
fn an_error_without_a_cluster_or_root_names_orlop_dev() -> Result<()> {
    let home = tempfile::tempdir()?;
    fs::set_permissions(home.path(), std::os::unix::fs::PermissionsExt::from_mode(0o500))?;

    for line in ["plugin list", "queue list", "dashboard", "doctor", "image list", "kubeconfig", "server"] {
        // In a user namespace without a mapping, the process is nobody but can still read the binary.
        let mut command = Command::new("unshare");
        command.args(["--user", "--net"]).arg(binary()?).args(line.split(' '));
        command.env_clear().env("HOME", home.path()).env("ORLOP_CONFIG", "/dev/null");

        let out = capture(command.env("ORLOP_DATA_DIR", home.path().join("data")))?;
        ensure!(!out.success && out.stderr.contains("`orlop dev`"), "{line}: {out:?}");
    }
    Ok(())
}

#[test]
fn missing_programs_are_named() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let out = capture(
        Command::new(binary()?)
            .args(["server", "--listen", "127.0.0.1:0", "--data-dir"])
            .arg(dir.path().join("data"))
            .env("PATH", dir.path()),
    )?;
    ensure!(!out.success && out.stderr.contains("runc") && out.stderr.contains("apt-get install"), "{out:?}");
    Ok(())
}

#[test]
fn commands_report_bad_arguments() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let junk = dir.path().join("junk");
    fs::write(&junk, "junk")?;
    let junk = junk.to_string_lossy();
    let data = dir.path().join("data");
    let data = data.to_string_lossy();
    for args in [
        vec!["image", "import", junk.as_ref(), "--data-dir", data.as_ref()],
        vec!["image", "import", "/does/not/exist.tar", "--data-dir", data.as_ref()],
        vec!["plugin", "apply", junk.as_ref(), "--kubeconfig", "/does/not/exist"],
        vec!["plugin", "inspect", junk.as_ref()],
        vec!["server", "--data-dir", data.as_ref(), "--pod-cidr", "10.0.0.0/99"],
        vec!["server", "--data-dir", data.as_ref(), "--policies", "/does/not/exist"],
        vec!["frobnicate"],
    ] {
        let out = orlop(&args)?;
        ensure!(!out.success && !out.stderr.trim().is_empty(), "{args:?}: {out:?}");
        ensure!(!out.stderr.contains("panicked"), "{args:?}: {out:?}");
    }
    Ok(())
}

pub(crate) fn malformed_requests_get_a_status(c: &Cluster) -> Result<()> {
    let post = |body: &[u8], content_type: &str| -> Result<String> {
        let file = c.dir().join("body");
        fs::write(&file, body)?;
        let out = capture(
            c.command("curl")
                .args(["-sS", "-k", "-X", "POST", "-H", &format!("Content-Type: {content_type}")])
                .arg("--cert")
                .arg(c.dir().join("data/pki/admin.crt"))
                .arg("--key")
                .arg(c.dir().join("data/pki/admin.key"))
                .arg("--data-binary")
                .arg(format!("@{}", file.display()))
                .arg(format!("{}/api/v1/namespaces/default/configmaps", c.server_url())),
        )?;
        Ok(out.stdout)
    };
    let json = "application/json";
    for (body, content_type, code) in [
        (&b"{not json"[..], json, 400),
        (&b"[]"[..], json, 400),
        (&br#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"x"}}"#[..], json, 400),
        (&br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"x"},"data":{"a":1}}"#[..], json, 400),
        (&br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"X_"}}"#[..], json, 422),
        (&b"a: b: c"[..], "application/yaml", 400),
        (&b"hello"[..], "text/plain", 415),
        (&[b' '; 4 << 20][..], json, 413),
    ] {
        let answer = post(body, content_type)?;
        let status: serde_json::Value = serde_json::from_str(&answer).unwrap_or_default();
        ensure!(
            status["kind"] == "Status" && status["code"] == code && status["message"].is_string(),
            "{code} wanted for {:?}, got {answer}",
            String::from_utf8_lossy(body.get(..80).unwrap_or(body))
        );
    }
    let out = c.try_kubectl(&[
        "--token=nonsense",
        "--server",
        &c.server_url(),
        "--insecure-skip-tls-verify",
        "--kubeconfig=/dev/null",
        "get",
        "pods",
    ])?;
    ensure!(
        !out.success && out.stderr.contains("Unauthorized") || out.stderr.contains("logged in"),
        "{out:?}"
    );
    Ok(())
}
