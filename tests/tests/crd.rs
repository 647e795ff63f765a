//! CustomResourceDefinitions with kubectl and the controllers.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, cases, eventually, wait_for_crds};

const DEFINITION: &str = include_str!("crd/widgets.yaml");

fn widget(name: &str, spec: &str) -> String {
    format!("apiVersion: example.com/v1\nkind: Widget\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

#[test]
fn cases_with_one_crd() -> Result<()> {
    Cluster::dev(&["--nodes=1"])?.run_exclusive_cases(&cases![
        invalid_crds_and_objects_are_rejected_with_a_reason,
        custom_resources_are_garbage_collected,
        kubectl_works_on_custom_resources,
    ])
}

fn install(c: &Cluster) -> Result<()> {
    let out = c.apply(DEFINITION)?;
    ensure!(
        out.contains("customresourcedefinition.apiextensions.k8s.io/widgets.example.com created"),
        "{out}"
    );
    wait_for_crds(|args| c.kubectl(args))
}

fn refused(c: &Cluster, manifest: &str, why: &str) -> Result<()> {
    let out = c.try_apply(manifest)?;
    ensure!(!out.success && out.stderr.contains(why), "{why} is not in {out:?}");
    Ok(())
}

fn kubectl_works_on_custom_resources(c: &Cluster) -> Result<()> {
    install(c)?;
    let again = c.apply(DEFINITION)?;
    ensure!(again.contains("unchanged"), "{again}");

    refused(c, &widget("a", "size: 11"), "spec.size: Invalid value: 11")?;
    refused(c, &widget("a", "color: blue"), "spec.size: Required value")?;
    refused(c, &widget("a", "size: 1, color: green"), "supported values: \"red\", \"blue\"")?;
    refused(c, &widget("a", "size: 1, weight: 2"), "unknown field \"spec.weight\"")?;
    let out = c.apply(&widget("a", "size: 2, parts: [{id: x, weight: 1}]"))?;
    ensure!(out.contains("widget.example.com/a created"), "{out}");
    let out = c.apply(&widget("a", "size: 3, parts: [{id: x, weight: 1}]"))?;
    ensure!(out.contains("configured"), "{out}");
    ensure!(c.jsonpath(&["wd", "a"], "{.spec.color}/{.metadata.generation}")? == "red/2");
    c.apply(&widget("b", "size: 5, color: blue"))?;

    let table = c.kubectl(&["get", "widgets", "-o", "wide"])?;
    let heads: Vec<&str> = table.lines().next().context("a table")?.split_whitespace().collect();
    ensure!(heads == ["NAME", "SIZE", "PHASE", "COLOR", "AGE"], "{table}");
    let blue = c.kubectl(&["get", "wd", "--field-selector=spec.color=blue", "-o", "name"])?;
    ensure!(blue.trim() == "widget.example.com/b", "{blue}");
    let all = c.kubectl(&["get", "all", "-o", "name"])?;
    ensure!(all.contains("widget.example.com/a"), "{all}");
    let out =
        c.try_kubectl(&["get", "widgets.v1beta1.example.com", "a", "-o", "jsonpath={.apiVersion} {.spec}"])?;
    ensure!(
        out.stdout == r#"example.com/v1beta1 {"size":3}"# && out.stderr.contains("deprecated"),
        "{out:?}"
    );

    let explained = c.kubectl(&["explain", "widget.spec"])?;
    ensure!(
        explained.contains("How big it is, in inches.") && explained.contains("-required-"),
        "{explained}"
    );
    // As kubectl did until 1.26.
    let explained = c.kubectl(&["explain", "widget.spec", "--output=plaintext-openapiv2"])?;
    ensure!(explained.contains("How big it is, in inches."), "{explained}");
    let explained = c.kubectl(&["explain", "widget.metadata", "--output=plaintext-openapiv2"])?;
    ensure!(
        explained.contains("Standard object's metadata.") && explained.contains("creationTimestamp"),
        "{explained}"
    );
    let resources = c.kubectl(&["api-resources", "--api-group=example.com"])?;
    ensure!(
        resources.contains("widgets") && resources.contains("wd") && resources.contains("Widget"),
        "{resources}"
    );

    // Apply each list item with its own field manager.
    let part = |manager: &str, id: &str| -> Result<()> {
        let file = c.dir().join(format!("{manager}.yaml"));
        std::fs::write(&file, widget("a", &format!("size: 3, parts: [{{id: {id}, weight: 7}}]")))?;
        let manager = format!("--field-manager={manager}");
        c.kubectl(&["apply", "--server-side", &manager, "-f", &file.to_string_lossy()]).map(drop)
    };
    part("one", "p")?;
    part("two", "q")?;
    // kubectl would let the first manager take over the fields of its earlier client-side apply, which this test must
    // avoid.
    let parts = c.jsonpath(&["wd", "a"], "{.spec.parts[*].id}")?;
    ensure!(parts == "p q", "{parts}");

    let out = c.kubectl(&["scale", "widget/a", "--replicas=4"])?;
    ensure!(out.contains("scaled"), "{out}");
    ensure!(c.jsonpath(&["wd", "a"], "{.spec.replicas}")? == "4");
    let phase = r#"{"status":{"phase":"Made"},"spec":{"size":9}}"#;
    c.kubectl(&["patch", "widget", "a", "--subresource=status", "--type=merge", "-p", phase])?;
    ensure!(c.jsonpath(&["wd", "a"], "{.status.phase} {.spec.size}")? == "Made 3");
    c.kubectl(&["label", "widget", "a", "tier=front"])?;
    let described = c.kubectl(&["describe", "widget", "a"])?;
    ensure!(described.contains("tier=front") && described.contains("Phase:"), "{described}");
    c.kubectl(&["delete", "widgets", "--all", "--timeout=30s"])?;
    ensure!(c.kubectl(&["get", "widgets", "-o", "name"])?.is_empty());
    Ok(())
}

#[test]
fn crds_survive_a_restart_and_changes_apply_immediately() -> Result<()> {
    let mut c = Cluster::dev(&["--nodes=1"])?;
    install(&c)?;
    c.apply(&widget("a", "size: 2"))?;
    c.kill()?;
    c.restart()?;
    ensure!(c.jsonpath(&["widget", "a"], "{.spec.size} {.spec.color}")? == "2 red");
    refused(&c, &widget("b", "size: 11"), "spec.size: Invalid value: 11")?;

    // Raise the maximum and add a field, then restart the server.
    let wider = DEFINITION.replace("maximum: 10", "maximum: 20").replace(
        "              replicas:\n",
        "              label: {type: string, default: none}\n              replicas:\n",
    );
    ensure!(c.apply(&wider)?.contains("configured"));
    c.apply(&widget("b", "size: 11, label: new"))?;
    ensure!(c.jsonpath(&["widgets"], "{.items[*].spec.label}")? == "none new");
    c.stop()?;
    c.restart()?;
    ensure!(c.jsonpath(&["widgets"], "{.items[*].spec.label}")? == "none new");
    // Revert it: a field that is no longer declared is no longer returned.
    ensure!(c.apply(&DEFINITION.replace("maximum: 10", "maximum: 20"))?.contains("configured"));
    ensure!(c.jsonpath(&["widget", "b"], "{.spec.size}{.spec.label}")? == "11");

    // Delete the CRD while a finalizer holds one of its objects.
    c.kubectl(&[
        "patch",
        "widget",
        "a",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":["example.com/held"]}}"#,
    ])?;
    c.kubectl(&["delete", "crd", "widgets.example.com", "--wait=false"])?;
    eventually("the other object to go", || {
        Ok((c.kubectl(&["get", "widgets", "-o", "name"])?.trim() == "widget.example.com/a").then_some(()))
    })?;
    c.kill()?;
    c.restart()?;
    let out = c.try_apply(&widget("late", "size: 1"))?;
    let refusal = "create not allowed while custom resource definition is terminating";
    ensure!(out.stderr.contains(refusal), "nothing new is taken: {out:?}");
    c.kubectl(&["patch", "widget", "a", "--type=merge", "-p", r#"{"metadata":{"finalizers":null}}"#])?;
    c.kubectl(&["wait", "--for=delete", "crd/widgets.example.com", "--timeout=60s"])?;
    let out = c.try_kubectl(&["get", "widgets"])?;
    // kubectl may have cached the type.
    let unknown =
        ["the server doesn't have a resource type", "the server could not find the requested resource"];
    ensure!(!out.success && unknown.iter().any(|u| out.stderr.contains(u)), "{out:?}");

    c.apply(DEFINITION)?;
    wait_for_crds(|args| c.kubectl(args))?;
    ensure!(c.kubectl(&["get", "widgets", "-o", "name"])?.is_empty(), "a new type begins empty");
    Ok(())
}

fn custom_resources_are_garbage_collected(c: &Cluster) -> Result<()> {
    install(c)?;
    let settings = |name: &str, owner: &str| -> Result<()> {
        let uid = c.jsonpath(&["widget", owner], "{.metadata.uid}")?;
        c.apply(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  ownerReferences:\n  - {{apiVersion: \
             example.com/v1, kind: Widget, name: {owner}, uid: {uid}, blockOwnerDeletion: true}}\n"
        ))
        .map(drop)
    };
    let gone = |kind: &str, name: &str| {
        eventually(&format!("{kind} {name} to go"), || {
            Ok((!c.try_kubectl(&["get", kind, name])?.success).then_some(()))
        })
        .with_context(|| c.log_tail())
    };
    for name in ["a", "b", "c", "d"] {
        c.apply(&widget(name, "size: 1"))?;
        settings(&format!("of-{name}"), name)?;
    }
    c.kubectl(&["delete", "widget", "a", "--timeout=30s"])?;
    gone("configmap", "of-a")?;
    c.kubectl(&["delete", "widget", "b", "--cascade=foreground", "--timeout=30s"])?;
    ensure!(!c.try_kubectl(&["get", "configmap", "of-b"])?.success, "the dependent went first");
    c.kubectl(&["delete", "widget", "c", "--cascade=orphan", "--timeout=30s"])?;
    ensure!(c.jsonpath(&["configmap", "of-c"], "{.metadata.name}{.metadata.ownerReferences}")? == "of-c");

    // The other way round: a ConfigMap that owns a Widget.
    let uid = c.jsonpath(&["configmap", "of-c"], "{.metadata.uid}")?;
    let owners = format!(
        r#"{{"metadata":{{"ownerReferences":[{{"apiVersion":"v1","kind":"ConfigMap","name":"of-c","uid":"{uid}"}}]}}}}"#
    );
    c.apply(&widget("owned", "size: 1"))?;
    c.kubectl(&["patch", "widget", "owned", "--type=merge", "-p", &owners])?;
    c.kubectl(&["delete", "configmap", "of-c"])?;
    gone("widget", "owned")?;

    c.kubectl(&["create", "namespace", "team"])?;
    c.apply(
        &widget("e", "size: 1")
            .replace("name: e", "name: e, namespace: team, finalizers: [example.com/held]"),
    )?;
    c.kubectl(&["delete", "namespace", "team", "--wait=false"])?;
    let remaining = "{.status.conditions[?(@.type=='NamespaceContentRemaining')].message}";
    eventually("the namespace to say what it waits for", || {
        let message = c.jsonpath(&["namespace", "team"], remaining)?;
        Ok(message.contains("widgets.example.com has 1 resource instances").then_some(()))
    })
    .with_context(|| c.log_tail())?;
    c.kubectl(&[
        "-n",
        "team",
        "patch",
        "widget",
        "e",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":null}}"#,
    ])?;
    c.kubectl(&["wait", "--for=delete", "namespace/team", "--timeout=60s"])?;

    // Deleting the CRD deletes its objects and their dependents.
    c.kubectl(&["delete", "crd", "widgets.example.com", "--timeout=60s"])?;
    gone("configmap", "of-d")
}

fn invalid_crds_and_objects_are_rejected_with_a_reason(c: &Cluster) -> Result<()> {
    let rule = DEFINITION.replace(
        "            required: [size]\n",
        "            required: [size]\n            x-kubernetes-validations: [{rule: self.sizes > 1}]\n",
    );
    refused(c, &rule, "undefined field 'sizes'")?;
    let webhook = DEFINITION.replace(
        "  scope: Namespaced\n",
        "  scope: Namespaced\n  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1]}}\n",
    );
    refused(c, &webhook, "required when strategy is set to Webhook")?;
    refused(c, &DEFINITION.replace("storage: false", "storage: true"), "exactly one version")?;
    let out = c.kubectl(&["get", "crds", "-o", "name"])?;
    ensure!(out.is_empty(), "nothing of it was stored: {out}");
    Ok(())
}
