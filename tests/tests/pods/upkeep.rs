//! Background maintenance: token Secrets, protection finalizers, and pods on tainted nodes.

use crate::pods::pod;
use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_tests::{Cluster, capture, eventually};

const TOKEN: &str = "apiVersion: v1
kind: Secret
metadata:
  name: bot-token
  annotations: {kubernetes.io/service-account.name: bot}
type: kubernetes.io/service-account-token
";
const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
const CLAIM: &str = "apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec:
  storageClassName: none
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
";
const RANGE: &str = "apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: more}
spec: {cidrs: [10.97.0.0/24]}
";

fn is_gone(c: &Cluster, args: &[&str]) -> Result<()> {
    eventually(&format!("{} to go", args.join(" ")), || {
        Ok(c.jsonpath(args, "{.metadata.name}")?.is_empty().then_some(()))
    })
}

pub(crate) fn a_secret_has_a_token_while_its_service_account_exists(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "serviceaccount", "bot"])?;
    c.apply(TOKEN)?;
    let secret = ["secret", "bot-token"];
    let token = eventually("a token", || {
        let text = c.kubectl(&[
            "get",
            "secret",
            "bot-token",
            "-o",
            "go-template={{with .data}}{{if .token}}{{.token | base64decode}}{{end}}{{end}}",
        ])?;
        Ok((!text.is_empty()).then_some(text))
    })?;
    c.wait_for(&secret, "{.data.namespace}", &STANDARD.encode(c.namespace()))?;
    ensure!(c.jsonpath(&secret, "{.data.ca\\.crt}")?.starts_with("LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t"));
    let url = format!("{}/api/v1/namespaces/default/pods", c.server_url());
    let bearer = format!("Authorization: Bearer {token}");
    let ask = || capture(c.command("curl").args(["-sk", "--max-time", "10", "-H", &bearer, &url]));
    let said = ask()?.stdout;
    let user = format!("system:serviceaccount:{}:bot", c.namespace());
    ensure!(said.contains(&format!("User \\\"{user}\\\" cannot list resource")), "{said}");

    // A token that appears to have been generated long ago, and is unused.
    c.apply(&TOKEN.replace("bot-token", "old-token"))?;
    let generated = r#"{"secrets":[{"name":"old-token"}]}"#;
    c.kubectl(&["patch", "serviceaccount", "bot", "--type=merge", "-p", generated])?;
    let tracking = ["-n", "kube-system", "patch", "configmap", TRACKING, "--type=merge", "-p"];
    c.kubectl(&[&tracking[..], &[r#"{"data":{"since":"2020-01-01"}}"#]].concat())?;
    let policy = c.dir().join("policies/plugins.yaml");
    let impatient =
        "plugins: {legacy-serviceaccount-token-cleaner-controller: {config: {cleanUpPeriodSeconds: 1}}}";
    let text = std::fs::read_to_string(&policy)?;
    ensure!(text.contains("\nplugins: {}\n"), "{text}");
    std::fs::write(&policy, text.replace("plugins: {}", impatient))?;
    eventually("the token to be marked as invalid", || {
        let since = "{.metadata.labels.kubernetes\\.io/legacy-token-invalid-since}";
        Ok((!c.jsonpath(&["secret", "old-token"], since)?.is_empty()).then_some(()))
    })?;

    c.kubectl(&["delete", "serviceaccount", "bot"])?;
    ensure!(ask()?.stdout.contains("Unauthorized"));
    is_gone(c, &secret)
}

/// No Service can be created after this case.
pub(crate) fn deletion_of_objects_in_use_is_deferred(c: &Cluster) -> Result<()> {
    c.wait_for(&["node", "node-0"], "{.metadata.annotations.node\\.alpha\\.kubernetes\\.io/ttl}", "0")?;
    let file = c.dir().join("claim.yaml");
    std::fs::write(&file, CLAIM)?;
    let create = |more: &[&str]| {
        let file = file.to_string_lossy();
        let all = ["create", "-f", &file, "-o", "jsonpath={.metadata.finalizers}"];
        c.kubectl(&[&all[..], more].concat())
    };
    let policy = c.dir().join("policies/plugins.yaml");
    let text = std::fs::read_to_string(&policy)?;
    if !text.contains("- StorageObjectInUseProtection\n") {
        let longer = text.replace("  order:\n", "  order:\n    - StorageObjectInUseProtection\n");
        std::fs::write(&policy, longer)?;
    }
    let protected = "[\"kubernetes.io/pvc-protection\"]";
    eventually("claims to be protected from the beginning", || {
        Ok((create(&["--dry-run=server"])? == protected).then_some(()))
    })?;
    ensure!(create(&[])? == protected);
    let claim = ["persistentvolumeclaim", "disk"];
    c.apply(&pod(
        "user",
        "nodeName: node-0
containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '3600']}]
volumes: [{name: disk, persistentVolumeClaim: {claimName: disk}}]",
    ))?;
    c.kubectl(&["delete", "persistentvolumeclaim", "disk", "--wait=false"])?;

    // Meanwhile, test two ServiceCIDRs: the one that contains `default/kubernetes`, and an unused one.
    let ready = "{.status.conditions[?(@.type=='Ready')].status}";
    c.apply(RANGE)?;
    for name in ["more", "kubernetes"] {
        c.wait_for(&["servicecidr", name], ready, "True")?;
        c.kubectl(&["delete", "servicecidr", name, "--wait=false"])?;
    }
    c.wait_for(&["servicecidr", "kubernetes"], "{.status.conditions[0].reason}", "Terminating")?;
    is_gone(c, &["servicecidr", "more"])?;

    ensure!(!c.jsonpath(&claim, "{.metadata.deletionTimestamp}")?.is_empty(), "a pod has the claim");
    c.kubectl(&["delete", "pod", "user", "--grace-period=0", "--force"])?;
    is_gone(c, &claim)
}

pub(crate) fn a_taint_that_is_removed_in_time_evicts_no_pod(c: &Cluster) -> Result<()> {
    let run = |name: &str, tolerations: &str| {
        let spec = format!(
            "containers: [{{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '3600']}}]\ntolerations: {tolerations}"
        );
        c.apply(&pod(name, &spec))?;
        c.wait_for(&["pod", name], "{.status.phase}", "Running")
    };
    let taint = |what: &str| c.kubectl(&["taint", "node", "node-0", what]);
    let tolerated = |key: &str| format!("{{key: {key}, operator: Exists, effect: NoExecute}}");
    let for_seconds = |key: &str, seconds: u32| {
        format!("{{key: {key}, operator: Exists, effect: NoExecute, tolerationSeconds: {seconds}}}")
    };
    run("stays", &format!("[{}, {}]", for_seconds("one", 4), tolerated("two")))?;
    run("goes", &format!("[{}, {}]", tolerated("one"), for_seconds("two", 5)))?;
    taint("one=x:NoExecute")?;
    taint("one=x:NoExecute-")?;
    taint("two=x:NoExecute")?;
    is_gone(c, &["pod", "goes"])?;
    ensure!(c.jsonpath(&["pod", "stays"], "{.metadata.deletionTimestamp}{.status.phase}")? == "Running");
    taint("two=x:NoExecute-").map(drop)
}
