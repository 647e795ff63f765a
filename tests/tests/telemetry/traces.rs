//! Traces of requests and of pods, decoded by `opentelemetry-proto` in `receiver.py`.

use crate::telemetry::pod;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, Running, artifact, binary, capture, eventually, repository, succeed};
use serde_json::Value;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

const DECODER: &str = "opentelemetry-proto==1.45.2";
const PARENT: &str = "00f067aa0ba902b7";

/// The directory of the decoder, which is downloaded once.
fn decoder() -> Result<PathBuf> {
    let directory = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?.with_file_name(DECODER);
    if !directory.exists() {
        let part = tempfile::tempdir_in(directory.parent().context("no folder")?)?;
        let pip =
            ["-m", "pip", "install", "--quiet", "--retries", "2", "--timeout", "20", DECODER, "--target"];
        succeed(Command::new("python3").args(pip).arg(part.path()))
            .context("this test needs the network to PyPI")?;
        fs::rename(part.keep(), &directory)?;
    }
    Ok(directory)
}

fn spans(c: &Cluster) -> Result<Vec<Value>> {
    Ok(fs::read_to_string(c.dir().join("spans"))?
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect())
}

fn span(c: &Cluster, trace: &str, name: &str) -> Result<Value> {
    let found =
        eventually(name, || Ok(spans(c)?.into_iter().find(|s| s["traceId"] == trace && s["name"] == name)));
    found.with_context(|| format!("{:?}\n{}", fs::read_to_string(c.dir().join("spans")), c.log_tail()))
}

/// Creates a pod with a `traceparent` that has these flags, and returns the status code.
fn create(c: &Cluster, token: &str, (trace, flags): (&str, &str), pod: &str) -> Result<String> {
    let mut curl = c.command("curl");
    curl.args([
        "-sk",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "-H",
        "Content-Type: application/yaml",
        "-d",
        pod,
    ]);
    curl.args([
        "-H",
        &format!("Authorization: Bearer {token}"),
        "-H",
        &format!("traceparent: 00-{trace}-{PARENT}-{flags}"),
    ]);
    succeed(curl.arg(format!("{}/api/v1/namespaces/default/pods", c.server_url())))
}

#[test]
fn requests_and_pod_startup_are_traced() -> Result<()> {
    let decoder = decoder()?;
    let mut c =
        Cluster::on(Driver::Runc, &["--tracing-endpoint=http://127.0.0.1:4318", "--tracing-requests=0"])?;
    let mut receiver = c.command("python3");
    receiver.arg(repository().join("tests/tests/telemetry/receiver.py")).env("PYTHONPATH", decoder);
    let _receiver = Running(
        receiver
            .stdout(File::create(c.dir().join("spans"))?)
            .stderr(File::create(c.dir().join("receiver.log"))?)
            .spawn()?,
    );
    eventually("the receiver", || {
        Ok(capture(c.command("curl").args(["-s", "http://127.0.0.1:4318"]))?.success.then_some(()))
    })?;
    c.kubectl(&["create", "rolebinding", "edit", "--clusterrole=edit", "--serviceaccount=default:default"])?;
    let token = c.kubectl(&["create", "token", "default"])?;
    let [wanted, unwanted, strange] = ["a", "b", "c"].map(|digit| digit.repeat(32));
    let (token, runs) = (token.trim(), pod("runs", "sleep 3600", ""));
    ensure!(create(&c, "nobody", (&strange, "01"), &runs)? == "401");
    ensure!(
        create(&c, token, (&unwanted, "00"), &pod("lost", "true", "").replace("busybox", "absent"))? == "201"
    );
    ensure!(create(&c, token, (&wanted, "01"), &runs)? == "201");
    ensure!(create(&c, token, (&unwanted, "00"), &runs)? == "409");

    let request = span(&c, &wanted, "POST pods")?;
    let said = &request["attributes"];
    ensure!(request["parentSpanId"] == PARENT && request["kind"] == "SPAN_KIND_SERVER", "{request}");
    ensure!(said["http.response.status_code"] == 201 && said["service.name"] == "orlop", "{request}");
    let is_within = |part: &Value, whole: &Value| {
        let times = [&whole["start"], &part["start"], &part["end"], &whole["end"]].map(Value::as_u64);
        part["parentSpanId"] == whole["spanId"] && times.is_sorted()
    };
    for name in ["Mutating admission plugins", "Validating admission plugins", "Store"] {
        let part = span(&c, &wanted, name)?;
        ensure!(is_within(&part, &request), "{part} of {request}");
    }

    let uid = |name| anyhow::Ok(c.jsonpath(&["pod", name], "{.metadata.uid}")?.replace('-', ""));
    let (runs, lost) = (uid("runs")?, uid("lost")?);
    let whole = span(&c, &runs, "Pod")?;
    ensure!(
        whole["links"][0] == request["spanId"] && whole["attributes"]["k8s.node.name"] == "node-1",
        "{whole}"
    );
    ensure!(whole["status"].is_null(), "{whole}");
    for name in
        ["Create", "Schedule", "Start", "Mount volumes", "Create sandbox", "Get image", "Start container"]
    {
        let part = span(&c, &runs, name)?;
        ensure!(is_within(&part, &whole), "{part} of {whole}");
    }
    ensure!(span(&c, &lost, "Get image")?["status"]["message"] == "ErrImageNeverPull");
    c.kubectl(&["delete", "pod", "lost"])?;
    ensure!(span(&c, &lost, "Pod")?["status"]["code"] == "STATUS_CODE_ERROR");
    c.stop()?;
    let all = spans(&c)?;
    let others: Vec<_> =
        all.iter().filter(|span| ![&wanted, &runs, &lost].iter().any(|id| span["traceId"] == **id)).collect();
    ensure!(others.is_empty(), "{others:?}");
    Ok(())
}

#[test]
fn invalid_tracing_flags_are_rejected() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for (flags, said) in [
        ("--tracing-endpoint=collector:4317", "gRPC is not supported"),
        ("--tracing-endpoint=http://127.0.0.1:4318 --tracing-pods=5", "from 0 to 1"),
        ("--tracing-requests=1", "--tracing-endpoint"),
    ] {
        let out = capture(
            Command::new(binary()?)
                .args(["server", "--data-dir"])
                .arg(directory.path())
                .args(flags.split(' ')),
        )?;
        ensure!(!out.success && out.stderr.contains(said), "{flags}: {out:?}");
    }
    Ok(())
}
