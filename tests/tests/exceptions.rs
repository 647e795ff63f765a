//! PolicyExceptions, and the record of a policy's denials.

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use orlop_tests::attach::{self, Parts};
use orlop_tests::{Cluster, Output, eventually};
use serde_json::{Value, json};
use std::fs;

const POLICY: &str = r#"# METADATA
# custom:
#   matchers:
#     kinds:
#     - {apiGroups: [""], kinds: [ConfigMap, Pod, Secret]}
package door

violation contains {"msg": "an owner is required"} if {
    input.review.object.kind != "Secret"
    input.review.object.metadata.namespace == "default"
    input.review.object.metadata.name != "kube-root-ca.crt"
}

violation contains {"msg": sprintf("%v is too short", [input.review.object.data.password])} if {
    input.review.object.kind == "Secret"
}
"#;

const DAY: SignedDuration = SignedDuration::from_hours(24);

fn exception(name: &str, policies: &[&str], kind: &str, duration: SignedDuration) -> String {
    let spec = json!({
        "policies": policies,
        "namespaces": ["default"],
        "objects": [{ "kind": kind, "name": name }],
        "reason": "ticket 7",
        "expires": format!("{:.0}", Timestamp::now() + duration),
    });
    json!({ "apiVersion": "orlop.dev/v1", "kind": "PolicyException", "metadata": { "name": name }, "spec": spec })
        .to_string()
}

fn await_verdict(kubectl: impl Fn(&[&str]) -> Result<Output>, name: &str, is_admitted: bool) -> Result<()> {
    eventually(&format!("the verdict on {name} to change"), || {
        let out = kubectl(&["create", "configmap", name, "--dry-run=server"])?;
        let is_denied = out.stderr.contains("an owner is required");
        Ok((if is_admitted { out.success } else { is_denied }).then_some(()))
    })
}

#[test]
fn an_exception_exempts_objects_until_it_expires_and_denials_leave_a_trace() -> Result<()> {
    let mut c = Cluster::dev(&[])?;
    c.kubectl(&["create", "configmap", "legacy"])?;
    fs::write(c.dir().join("door.rego"), POLICY)?;
    c.plugin("apply --grant --audit door.rego", 0, "")?;

    denials_are_counted_and_listed(&c)?;
    only_those_who_can_change_a_policy_grant_exceptions(&c)?;
    reports_follow_an_exception(&c)?;
    a_deployment_includes_its_pods(&c)?;
    the_doctor_names_exceptions(&c)?;

    c.stop()?;
    c.restart()?;
    eventually("the policy to run again", || {
        let out = c.try_kubectl(&["create", "configmap", "granted", "--dry-run=server"])?;
        ensure!(!out.stderr.contains("an owner is required"), "{out:?}");
        Ok(out.success.then_some(()))
    })
}

fn denials_are_counted_and_listed(c: &Cluster) -> Result<()> {
    for number in 1..=12 {
        ensure!(!c.try_kubectl(&["run", &format!("blocked-{number:02}"), "--image=app"])?.success);
    }
    let out = c.try_kubectl(&["create", "secret", "generic", "login", "--from-literal=password=hunter"])?;
    ensure!(out.stderr.contains("aHVudGVy is too short"), "{out:?}");

    let status = c.plugin("status door", 0, "")?;
    let denied = Vec::from_iter(status.lines().filter(|line| line.starts_with("denied")));
    ensure!(denied.len() == 10, "{status}");
    ensure!(denied[8].contains("CREATE pods default/blocked-12 by "), "{status}");
    ensure!(denied[8].contains("an owner is required"), "{status}");
    ensure!(denied[9].contains("secrets default/login") && !status.contains("aHVudGVy"), "{status}");

    let metrics = c.kubectl(&["get", "--raw", "/metrics"])?;
    ensure!(metrics.contains(r#"orlop_plugin_violations_total{plugin="door",action="denied"} 13"#));
    Ok(())
}

fn only_those_who_can_change_a_policy_grant_exceptions(c: &Cluster) -> Result<()> {
    let allow = |role: &str, rule: &str| {
        c.kubectl(&[&["create", "clusterrole", role][..], &Vec::from_iter(rule.split(' '))].concat())?;
        c.kubectl(&["create", "clusterrolebinding", role, "--clusterrole", role, "--user=jane"])
    };
    let await_response = |name: &str, policies: &[&str], wanted: &str| {
        let file = c.dir().join("exception.json");
        fs::write(&file, exception(name, policies, "ConfigMap", DAY * 30))?;
        eventually(wanted, || {
            let out = c.try_kubectl(&["apply", "--as=jane", "-f", &file.to_string_lossy()])?;
            Ok(format!("{}{}", out.stdout, out.stderr).contains(wanted).then_some(()))
        })
    };

    allow("exceptions", "--verb=* --resource=policyexceptions")?;
    await_response("granted", &["door"], r#"policy "door" needs the permission to update or patch"#)?;

    // The audit has given the plugin grants, which a user who changes it must hold.
    allow("door", "--verb=patch --resource=plugins --resource-name=door")?;
    await_response("granted", &["door"], "An exception needs the permissions to change the Plugin door")?;

    allow("reader", "--verb=get,list,watch --resource=configmaps,pods,secrets,namespaces")?;
    await_response("granted", &["door"], "granted created")?;
    await_verdict(|args| c.try_kubectl(args), "granted", true)?;
    await_verdict(|args| c.try_kubectl(args), "other", false)?;

    // She can neither add another policy nor remove one.
    await_response("granted", &["door", "window"], r#"policy "window" needs"#)?;
    c.apply(&exception("shared", &["door", "window"], "ConfigMap", DAY * 30))?;
    await_response("shared", &["door"], r#"policy "window" needs"#)
}

fn reports_follow_an_exception(c: &Cluster) -> Result<()> {
    let await_result = |wanted: &str| {
        eventually(&format!("the result {wanted}"), || {
            let out = c.try_kubectl(&["get", "policyreport", "orlop-door", "--output=json"])?;
            let report: Value = serde_json::from_str(&out.stdout).unwrap_or_default();
            let is_wanted = report["results"][0]["result"] == wanted && report["summary"][wanted] == 1;
            Ok(is_wanted.then(|| report["results"][0]["message"].to_string()))
        })
    };
    await_result("fail")?;

    c.apply(&exception("legacy", &["door"], "ConfigMap", DAY))?;
    let message = await_result("skip")?;
    ensure!(message.contains("excepted by legacy") && message.contains("ticket 7"), "{message}");
    c.plugin("audit door", 0, "skipped  configmaps default/legacy: excepted by legacy")?;

    c.apply(&exception("legacy", &["door"], "ConfigMap", SignedDuration::from_secs(3)))?;
    await_result("fail")?;
    ensure!(!c.try_kubectl(&["label", "configmap", "legacy", "a=b"])?.success);
    Ok(())
}

fn a_deployment_includes_its_pods(c: &Cluster) -> Result<()> {
    c.apply(&exception("web", &["door"], "Deployment", DAY))?;
    c.kubectl(&["create", "deployment", "web", "--image=app"])?;
    c.wait_for(&["deployment", "web"], "{.status.replicas}", "1")?;

    ensure!(!c.try_kubectl(&["run", "web", "--image=app"])?.success);
    Ok(())
}

fn the_doctor_names_exceptions(c: &Cluster) -> Result<()> {
    let output = c.try_orlop(&["doctor", "--output=json"])?.stdout;
    let report: Value = serde_json::from_str(&output)?;
    let subjects = |code: &str| -> Vec<_> {
        let findings = report["findings"].as_array().into_iter().flatten();
        findings.filter(|it| it["code"] == code).map(|it| it["subject"].clone()).collect()
    };

    ensure!(subjects("exception-expires") == ["policyexception legacy", "policyexception web"], "{output}");
    ensure!(subjects("exception-unknown-policy") == ["policyexception shared"], "{output}");
    Ok(())
}

#[test]
fn an_attached_cluster_has_exceptions_and_lists_denials() -> Result<()> {
    let c = attach::Cluster::start(Parts::ApiServer)?;
    let _replica = c.attach("admission", &[])?;

    let source = c.dir().join("door.rego");
    fs::write(&source, POLICY)?;
    c.orlop(&["plugin", "apply", "--grant", &source.to_string_lossy()])?;
    await_verdict(|args| c.try_kubectl(args), "legacy", false)?;
    c.plugin("status door", 0, "CREATE configmaps default/legacy by ")?;

    let file = c.dir().join("exception.json");
    fs::write(&file, exception("legacy", &["door"], "ConfigMap", DAY))?;
    c.kubectl(&["create", "clusterrole", "exceptions", "--verb=create", "--resource=policyexceptions"])?;
    c.kubectl(&["create", "clusterrolebinding", "exceptions", "--clusterrole=exceptions", "--user=jane"])?;
    eventually("the guard to refuse the exception", || {
        let out =
            c.try_kubectl(&["create", "--as=jane", "--validate=false", "-f", &file.to_string_lossy()])?;
        ensure!(!out.success, "{out:?}");
        Ok(out.stderr.contains("needs the permission to update or patch").then_some(()))
    })?;

    c.kubectl(&["create", "-f", &file.to_string_lossy()])?;
    await_verdict(|args| c.try_kubectl(args), "legacy", true)?;

    let report = c.try_orlop(&["doctor"])?;
    ensure!(report.stdout.contains("the exception from door expires at"), "{report:?}");
    Ok(())
}
