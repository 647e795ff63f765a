//! A directory of policies is checked without a cluster, printed, and applied.

use anyhow::{Result, ensure};
use orlop_tests::author::{configure, plugin_cache};
use orlop_tests::{Cluster, binary};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const NO_HOST_NETWORK: &str = "\
from orlop import Plugin, kinds
plugin = Plugin()
@plugin.validate(kinds.Pod)
def check(pod, ctx):
    if pod['spec'].get('hostNetwork'):
        ctx.deny('the host network is not allowed')
";

const TEAM_LABEL: &str = "\
from orlop import Plugin, kinds
from labels import TEAM
plugin = Plugin()
@plugin.validate(kinds.Pod, kinds.Namespace)
def check(obj, ctx):
    if TEAM not in obj['metadata'].get('labels', {}):
        ctx.deny('a team is required')
";

const SMALL_WIDGETS: &str = "\
from orlop import Plugin, Resource
plugin = Plugin()
@plugin.validate(Resource('example.com/v1', 'Widget'))
def check(widget, ctx):
    if widget['spec']['size'] > 3:
        ctx.deny('the widget is too large')
";

const ANNOUNCED: &str = "\
from orlop import Plugin, kinds
plugin = Plugin()
@plugin.validate(kinds.Pod, reads=[kinds.ConfigMap])
def check(pod, ctx):
    for notice in ctx.list(kinds.ConfigMap):
        ctx.deny(notice['data']['text'])
";

const EXCEPTION: &str = "\
apiVersion: orlop.dev/v1
kind: PolicyException
metadata: {name: agents}
spec: {policies: [no-host-network], namespaces: [agents], reason: They read the node's sockets, expires: '2999-01-01T00:00:00Z'}
";

/// The webhook has no server, and the Namespace `implied` has no label.
const ALLOWED: &str = "\
---
# Source: chart/templates/empty.yaml
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: chart}
webhooks:
- name: chart.example.com
  clientConfig: {service: {namespace: implied, name: absent}}
  rules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}]
  admissionReviewVersions: [v1]
  sideEffects: None
---
apiVersion: v1
kind: Pod
metadata: {name: agent, namespace: agents, labels: {team: a}}
spec: {hostNetwork: true, serviceAccountName: agent, containers: [{name: a, image: 'a:1'}]}
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Pod, metadata: {name: web, labels: {team: a}}, spec: {containers: [{name: a, image: 'a:1'}]}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: agent, namespace: agents}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, automountServiceAccountToken: false}
- {apiVersion: example.com/v1, kind: Widget, metadata: {name: small}, spec: {size: 1}}
";

const DENIED: &str = "\
apiVersion: orlop.dev/v1
kind: PolicyException
metadata: {name: own}
spec: {policies: [no-host-network], namespaces: [shop], reason: None, expires: '2999-01-01T00:00:00Z'}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: v1
kind: Pod
metadata: {name: both, namespace: shop}
spec: {hostNetwork: true, containers: [{name: a, image: 'a:1'}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {team: a}}
  template:
    metadata: {labels: {team: a}}
    spec: {hostNetwork: true, containers: [{name: a, image: 'a:1'}]}
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: large}, spec: {size: 9}}
---
{apiVersion: apps/v1beta1, kind: Deployment, metadata: {name: old}}
";

fn write_policies(parent: &Path) -> Result<()> {
    fs::create_dir(parent.join("policies"))?;
    for (name, text) in [
        ("no-host-network.py", NO_HOST_NETWORK),
        ("team-label.py", TEAM_LABEL),
        ("labels.py", "TEAM = 'team'\n"),
        ("exceptions.yaml", EXCEPTION),
    ] {
        fs::write(parent.join("policies").join(name), text)?;
    }
    Ok(())
}

/// Runs `orlop plugin LINE`, and returns its standard output. `wanted` may also be in standard error.
fn run(command: &mut Command, line: &str, code: i32, wanted: &[&str]) -> Result<String> {
    let out = configure(command)?.arg("plugin").args(line.split(' ')).output()?;
    let stdout = String::from_utf8(out.stdout)?;
    let all = format!("{stdout}{}", String::from_utf8(out.stderr)?);

    let is_expected = out.status.code() == Some(code) && wanted.iter().all(|text| all.contains(text));
    ensure!(is_expected, "`{line}` must exit with {code} and print {wanted:#?}; {}:\n{all}", out.status);
    Ok(stdout)
}

#[test]
fn manifests_are_checked_against_a_directory_of_policies() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name);
    let binary = binary()?;
    let orlop = || {
        let mut command = Command::new(&binary);
        command.current_dir(directory.path()).env("KUBECONFIG", path("absent"));
        command
    };
    write_policies(directory.path())?;
    fs::write(path("policies/small-widgets.py"), SMALL_WIDGETS)?;
    fs::write(path("allowed.yaml"), format!("\u{feff}{}", ALLOWED.replace('\n', "\r\n")))?;
    fs::write(path("denied.yaml"), DENIED)?;
    fs::write(path("broken.yaml"), "a: 1\n b: 2\n")?;

    let wanted =
        ["6 allowed, 0 denied, 0 not checked", "Widget implied/small\n  note: the files have no CRD"];
    run(
        orlop().stdin(File::open(path("allowed.yaml"))?),
        "check --policies policies -n implied -",
        0,
        &wanted,
    )?;

    let wanted = [
        "Namespace shop\n  denied: a team is required (policy team-label)\n",
        "denied.yaml:8: Pod shop/both\n  denied: the host network is not allowed (policy no-host-network)\n  \
         denied: a team is required (policy team-label)\n",
        "Deployment shop/web\n  denied: ",
        "Widget default/large\n  denied: the widget is too large (policy small-widgets)\n",
        "not checked: there is no kind Deployment in apps/v1beta1; use apps/v1\n",
        "broken.yaml\n  not checked: yaml: line 2",
        "1 allowed, 4 denied, 2 not checked",
    ];
    run(&mut orlop(), "check --policies policies denied.yaml broken.yaml", 1, &wanted)?;

    // The printed objects are a directory of policies too.
    let printed =
        run(&mut orlop(), "apply --grant policies --mode warn --dry-run -o yaml", 0, &["mode: Warn"])?;
    fs::create_dir(path("printed"))?;
    fs::write(path("printed/all.yaml"), printed)?;
    let wanted = ["warning: a team is required (policy team-label)", "5 allowed, 0 denied, 1 not checked"];
    run(&mut orlop(), "check --policies printed denied.yaml", 1, &wanted)?;

    run(&mut orlop(), "check --policies policies -", 2, &["no objects"])?;
    fs::write(path("printed/stray.yaml"), "replicas: 3")?;
    run(&mut orlop(), "check --policies printed allowed.yaml", 2, &["printed/stray.yaml"])?;
    Ok(())
}

#[test]
fn a_directory_of_policies_is_applied() -> Result<()> {
    let c = Cluster::dev(&["--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    let directory = tempfile::tempdir()?;
    let binary = binary()?;
    let apply = |flags: &str, code: i32, wanted: &[&str]| {
        run(
            c.command(&binary).current_dir(directory.path()),
            &format!("apply --grant policies {flags}"),
            code,
            wanted,
        )
    };
    let settings = || c.jsonpath(&["plugin", "team-label"], "{.spec.mode} {.spec.exemptNamespaces[*]}");
    write_policies(directory.path())?;

    apply("--config {}", 2, &["--config is for one plugin"])?;
    let broken = directory.path().join("policies/broken.py");
    fs::write(&broken, "from orlop import Plugin\nplugin = Plugin(\n")?;
    apply("--mode warn", 2, &["policies/broken.py"])?;
    ensure!(
        !c.try_kubectl(&["get", "policyexception", "agents"])?.success,
        "a failed build has applied something"
    );
    fs::remove_file(broken)?;

    let wanted = ["policyexception.orlop.dev/agents", "no-host-network is active", "team-label is active"];
    apply("--mode warn --exempt-namespaces kube-*", 0, &wanted)?;
    ensure!(settings()?.trim() == "Warn kube-*");

    // The refused object is applied before the others.
    let source = "{file: /does/not/exist.wasm}";
    let digest = format!("sha256:{}", "0".repeat(64));
    let refused = format!(
        "{{apiVersion: orlop.dev/v1, kind: Plugin, metadata: {{name: absent}}, spec: {{source: {source}, digest: '{digest}'}}}}"
    );
    fs::write(directory.path().join("policies/absent.yaml"), refused)?;
    apply(
        "--exempt-namespaces= --timeout 30s",
        1,
        &["these have failed: policies/absent.yaml:1;", "team-label is active"],
    )?;
    ensure!(settings()?.trim() == "Warn");

    fs::remove_file(directory.path().join("policies/absent.yaml"))?;
    fs::write(directory.path().join("former.py"), NO_HOST_NETWORK)?;
    run(c.command(&binary).current_dir(directory.path()), "apply --grant former.py --name policies", 0, &[])?;
    apply("--workloads warn", 0, &["team-label still only warns", "orlop plugin delete policies"]).map(drop)
}

#[test]
fn a_policy_has_its_configuration_beside_it_and_sees_what_pods_refer_to() -> Result<()> {
    const NOTICE: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: notice}, data: {text: closed}}";
    const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: test}, spec: {serviceAccountName: ci,
        priorityClassName: high, containers: [{name: main, image: nginx}]}}";

    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("policies"))?;
    fs::copy(
        orlop_tests::repository().join("plugins/catalog/allowed-registries.py"),
        path("policies/images.py"),
    )?;
    fs::write(path("policies/images.config.yaml"), "registries: [example.org]")?;
    fs::write(path("policies/announced.py"), ANNOUNCED)?;
    fs::write(path("pod.yaml"), format!("{POD}\n---\n{NOTICE}"))?;

    let mut orlop = Command::new(binary()?);
    let wanted = ["must be from one of: example.org (policy images)", "denied: closed (policy announced)"];
    run(orlop.current_dir(&directory), "check --policies policies pod.yaml", 1, &wanted).map(drop)
}
