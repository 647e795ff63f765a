//! The annotations with which a pod asks for the node's binary, confined CPUs and fresh images.

use super::images::start_registry;
use super::{events, pod, runs, sh};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, eventually, succeed};

const RESTRICTED: &str = "securityContext: {runAsNonRoot: true, runAsUser: 4321, readOnlyRootFilesystem: true, \
    allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}";

fn annotated(annotation: &str, name: &str, spec: &str) -> String {
    let annotations = format!("metadata:\n  annotations: {{orlop.dev/{annotation}: 'true'}}\n");
    pod(name, spec).replacen("metadata:\n", &annotations, 1)
}

fn start_sleeper(c: &Cluster, annotation: &str, name: &str, container: &str) -> Result<()> {
    let container =
        format!("name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '3600'], {container}");
    c.apply(&annotated(annotation, name, &format!("containers: [{{{container}}}]")))?;
    runs(c, name)
}

fn restrict(c: &Cluster) -> Result<()> {
    c.kubectl(&["label", "namespace", c.namespace(), "pod-security.kubernetes.io/enforce=restricted"])
        .map(drop)
}

pub(super) fn any_user_runs_the_client_and_root_cannot_change_it(c: &Cluster) -> Result<()> {
    start_sleeper(c, "mount-client", "root", "")?;
    let changes = "! chmod 777 orlop && ! rm -f loader && ! touch new && ! (echo >>libc.so.6)";
    sh(c, "root", &format!("cd /orlop/client && {changes}"))?;

    restrict(c)?;
    start_sleeper(c, "mount-client", "user", RESTRICTED)?;
    let client = "/orlop/client/loader --library-path /orlop/client /orlop/client/orlop";
    let version = sh(c, "user", &format!("{client} --version")).with_context(|| events(c))?;
    ensure!(version.split_whitespace().eq(c.orlop(&["--version"])?.split_whitespace()), "{version}");
    Ok(())
}

pub(super) fn confined_containers_see_their_own_cpus(c: &Cluster) -> Result<()> {
    restrict(c)?;
    let container = format!("{RESTRICTED}, resources: {{requests: {{cpu: 10m}}, limits: {{cpu: 500m}}}}");

    let mut lists = Vec::new();
    for name in ["first", "second"] {
        start_sleeper(c, "confine-cpus", name, &container)?;
        ensure!(sh(c, name, "nproc")? == "1");
        lists.push(sh(c, name, "grep Cpus_allowed_list /proc/1/status")?);
    }
    ensure!(lists[0] != lists[1], "{lists:?}");

    let larger = r#"{"spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1500m"}}}]}}"#;
    c.kubectl(&["patch", "pod", "first", "--subresource=resize", "--patch", larger])?;
    eventually("the second CPU", || Ok((sh(c, "first", "nproc")? == "2").then_some(())))
}

pub(super) fn a_pod_runs_what_its_tag_names_now(c: &Cluster) -> Result<()> {
    const PORT: &str = "5029";
    let registry = start_registry(c, PORT)?;
    let image = format!("127.0.0.1:{PORT}/public/train:latest");

    let push = |content: &str| {
        let url = format!("http://127.0.0.1:{PORT}/v2/public/train/manifests/latest");
        let curl = || c.command("curl");
        let source = url.replace("latest", content);
        let manifest = succeed(curl().args(["-sSf", "--noproxy", "*", &source]))?;
        succeed(curl().args(["-sSf", "--noproxy", "*", "-XPUT", "--data-binary", &manifest, &url]))
    };
    let create = |name: &str, image: &str, command: &str| {
        let container =
            format!("{{name: c, image: '{image}', imagePullPolicy: IfNotPresent, command: [{command}]}}");
        c.apply(&annotated(
            "refresh-images",
            name,
            &format!("restartPolicy: Never\ncontainers: [{container}]"),
        ))
    };
    let succeeds =
        |name: &str| c.wait_for(&["pod", name], "{.status.phase}", "Succeeded").with_context(|| events(c));

    for content in ["old", "corrected"] {
        push(content)?;
        create(content, &image, "cat, /tag")?;
        succeeds(content)?;

        let output = c.kubectl(&["logs", content])?;
        ensure!(output.trim() == content, "{output}");
    }

    drop(registry);
    let by_digest = c.jsonpath(&["pod", "corrected"], "{.status.containerStatuses[0].imageID}")?;
    for (name, image) in [("digest", &*by_digest), ("imported", "busybox")] {
        create(name, image, "echo")?;
        succeeds(name)?;
    }

    create("waits", &image, "echo")?;
    eventually("the pull to fail", || {
        let reason = c.jsonpath(&["pod", "waits"], "{.status.containerStatuses[0].state.*.reason}")?;
        ensure!(reason != "Completed", "it ran without the registry");
        Ok(["ErrImagePull", "RegistryUnavailable", "ImagePullBackOff"].contains(&&*reason).then_some(()))
    })
}
