//! `orlop why`, through every master, as an administrator and as a user with only the `edit` role.

use anyhow::{Context, Result, ensure};
use orlop_tests::api::node_without_agent;
use orlop_tests::author::Project;
use orlop_tests::{Machines, Output, binary, capture, eventually};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// What the user must not learn: a node, its taint, and another tenant's pod and namespace.
const PRIVATE: [&str; 4] = ["gpu-", "dedicated", "their-job", "rivals"];

fn admin(m: &Machines, at: u8) -> PathBuf {
    m.data(at).join("admin.kubeconfig")
}

/// Writes a kubeconfig for the editor of the namespace `team`, with that namespace as its default.
fn editor(m: &Machines, at: u8) -> Result<PathBuf> {
    let mut config: Value =
        serde_json::from_str(&m.kubectl(at, &["config", "view", "--raw", "-o", "json"])?)?;
    config["users"][0]["user"] =
        json!({"token": m.kubectl(at, &["create", "token", "editor", "-n", "team"])?.trim()});
    config["contexts"][0]["context"]["namespace"] = json!("team");
    config["clusters"][0]["cluster"]["server"] = json!(m.url(at));
    let file = m.dir().join(format!("editor-{at}.kubeconfig"));
    fs::write(&file, config.to_string())?;
    Ok(file)
}

/// A user who talks to one master.
struct User<'a>(&'a Machines, u8, PathBuf);

impl User<'_> {
    fn run(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Result<Output> {
        capture(self.0.lan().command(self.1, program).args(line.split(' ')).arg("--kubeconfig").arg(&self.2))
    }

    /// Waits until the text that `orlop why` prints has all of `wanted`.
    fn reads(&self, arguments: &str, wanted: &[&str]) -> Result<String> {
        let mut last = String::new();
        eventually(&format!("`orlop why {arguments}` to print {wanted:?}"), || {
            let out = self.run(binary()?, &format!("why {arguments}"))?;
            last = out.stdout + &out.stderr;
            Ok((out.success && wanted.iter().all(|words| last.contains(words))).then(|| last.clone()))
        })
        .with_context(|| format!("master {} printed:\n{last}", self.1))
    }
}

/// Creates a node with eight GPUs, on which pods are placed but never run.
fn gpu_node(m: &Machines, name: &str, taints: Value) -> Result<()> {
    let resources = json!({"cpu": "8", "memory": "8Gi", "pods": "50", "nvidia.com/gpu": "8"});
    let mut node = node_without_agent(name, &json!({}), &resources);
    node["spec"]["taints"] = taints;
    m.apply(0, &node.to_string())
}

/// `metadata`, `spec` and `container` are further fields, each followed by a comma.
fn pod(m: &Machines, name: &str, [metadata, spec, container]: [&str; 3]) -> Result<()> {
    let (namespace, name) = name.split_once('/').unwrap_or(("team", name));
    let manifest = format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{{metadata} name: {name}, namespace: {namespace}}}, spec: {{{spec} \
         terminationGracePeriodSeconds: 0, containers: [{{{container} name: c, imagePullPolicy: Never}}]}}}}\n"
    );
    // The namespace's ServiceAccount may not exist yet.
    eventually("the pod to be admitted", || Ok(m.apply(0, &manifest).ok())).with_context(|| manifest.clone())
}

fn gpu_pod(m: &Machines, name: &str, gpus: u32, spec: &str) -> Result<()> {
    let tolerations = "tolerations: [{key: node.kubernetes.io/not-ready, operator: Exists}, \
                       {key: node.kubernetes.io/unreachable, operator: Exists}],";
    let container = format!("image: none, resources: {{limits: {{nvidia.com/gpu: {gpus}}}}},");
    pod(m, name, ["", &format!("{spec} {tolerations}"), &container])
}

/// Installs the gang example in the profile `gangs`.
fn install_gang(admin: &User<'_>) -> Result<()> {
    let project = Project::example("gang")?;
    project.plugin(&["build"])?;

    let apply = format!("plugin apply {}", project.path("target/orlop/gang.wasm").display());
    for line in [&apply, r#"plugin enable gang --profile gangs --config {"timeoutSeconds":600}"#] {
        let out = admin.run(binary()?, line)?;
        ensure!(out.success, "{line}: {out:?}");
    }
    Ok(())
}

#[test]
fn why_explains_pods_through_any_master_and_keeps_other_tenants_private() -> Result<()> {
    const BUSYBOX: &str = "image: docker.io/library/busybox:latest,";
    let sleeper = format!("{BUSYBOX} command: [sleep, \"3600\"],");
    let mut m = Machines::start(2, 0)?;
    for line in [
        "create namespace team",
        "create namespace rivals",
        "create serviceaccount editor -n team",
        "create rolebinding editor -n team --clusterrole=edit --serviceaccount=team:editor",
    ] {
        m.kubectl(0, &line.split(' ').collect::<Vec<_>>())?;
    }
    install_gang(&User(&m, 0, admin(&m, 0)))?;
    gpu_node(&m, "gpu-1", json!([]))?;
    gpu_node(&m, "gpu-2", json!([{"key": "dedicated", "value": "rivals", "effect": "NoSchedule"}]))?;
    gpu_pod(&m, "rivals/their-job", 2, "nodeName: gpu-1,")?;
    m.wait_for(0, &["pod", "their-job", "-n", "rivals"], "{.spec.nodeName}", "gpu-1")?;
    gpu_pod(&m, "train", 8, "")?;
    gpu_pod(&m, "huge", 9, "")?;
    let on_master = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: \
                     [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}},";
    let gang = "labels: {gang: train}, annotations: {gang-size: \"2\"},";
    pod(&m, "member", [gang, &format!("schedulerName: gangs, {on_master}"), &sleeper])?;
    pod(&m, "gated", ["", "schedulingGates: [{name: example.com/quota}],", &sleeper])?;
    pod(&m, "foreign", ["", "schedulerName: volcano,", &sleeper])?;
    pod(&m, "web", ["", on_master, &sleeper])?;
    pod(&m, "imageless", ["", on_master, "image: none,"])?;
    pod(&m, "crash", ["", on_master, &format!("{BUSYBOX} command: [sh, -c, \"exit 3\"],")])?;

    for at in 0..2 {
        let user = User(&m, at, editor(&m, at)?);
        let cases: [(&str, &[&str]); 8] = [
            (
                "train",
                &["needs 8 GPUs; the best of 3 nodes has 6 free", "1 node could fit", "TaintToleration"],
            ),
            ("huge", &["No node is large enough"]),
            (
                "member",
                &[": Waiting", "Gang has held the pod in Permit", "gang train: 1 of 2 pods have a node"],
            ),
            ("gated", &[": Gated", "example.com/quota"]),
            ("foreign", &[": OtherScheduler", "volcano"]),
            ("web", &[": Running", "The pod fit on 2 of 4 nodes", "NodeResourcesFit"]),
            ("imageless", &[": NotRunning", "ErrImageNeverPull", "Pod/imageless"]),
            ("crash", &["exited with code 3", "kubectl logs -n team crash -c c"]),
        ];
        for (name, wanted) in cases {
            let mut seen = user.reads(name, wanted)?;
            for query in ["", "&now", "&here&state&now"] {
                let line = format!("get --raw /dashboard/api/decisions?namespace=team&pod={name}{query}");
                let out = user.run("kubectl", &line)?;
                ensure!(out.success, "{out:?}");
                seen += &out.stdout;
            }
            ensure!(!PRIVATE.iter().any(|word| seen.contains(word)), "{name}: {seen}");
        }
        let why: Value = serde_json::from_str(&user.reads("pod/train -o json", &[])?)?;
        let amounts = json!({"name": "nvidia.com/gpu", "requested": 8, "free": 6, "allocatable": 8});
        ensure!(why["fit"]["reasons"][0]["resource"] == amounts, "{why}");
        for (line, error) in
            [("why their-job -n rivals", "forbidden"), ("why absent", "does not exist in namespace team")]
        {
            let out = user.run(binary()?, line)?;
            ensure!(!out.success && out.stderr.contains(error), "{out:?}");
        }
        let closest = ["gpu-1", "the node has 6 free of 8", "untolerated taint dedicated=rivals:NoSchedule"];
        User(&m, at, admin(&m, at)).reads("train -n team", &closest)?;
    }

    let path = "/dashboard/api/decisions?namespace=team&pod=member";
    let waiting: Value = serde_json::from_str(&m.kubectl(1, &["get", "--raw", path])?)?;
    ensure!(waiting["recorded"][0]["bound"] == false && waiting["why"]["state"] == "Waiting", "{waiting}");
    let message = "jsonpath={.status.conditions[0].message}";
    let message = m.kubectl(0, &["get", "pod", "train", "-n", "team", "-o", message])?;
    ensure!(message.contains("3 Insufficient nvidia.com/gpu") && !message.contains("free"), "{message}");

    m.kill(0)?;
    m.spawn(0, "server", &["--disable=dashboard"])?;
    let editor = User(&m, 0, m.dir().join("editor-0.kubeconfig"));
    editor.reads("train", &["Insufficient nvidia.com/gpu", "based only on the pod's status"]).map(drop)
}
