//! Checks of the rendered chart, which need no cluster.

use super::release::Helm;
use anyhow::{Result, ensure};
use orlop_tests::{binary, capture, repository, succeed};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

fn render(helm: Helm) -> Result<Command> {
    let mut command = Command::new(helm.program()?);
    command.args(["template", "orlop", "--namespace=plugins", "--kube-version=1.34.0"]);
    command.arg(repository().join("host/packaging/helm/orlop"));
    Ok(command)
}

/// Returns a line for each binding and each single permission, however the rules group them.
fn permissions(manifests: &str) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for document in manifests.split("---\n").filter(|text| text.contains("apiVersion: rbac.")) {
        let object: Value = orlop_yaml::from_str(document)?;
        let name =
            format!("{} {}/{}", object["kind"], object["metadata"]["namespace"], object["metadata"]["name"]);
        let mut binding = serde_json::json!([object["roleRef"], object["subjects"]]);
        binding.sort_all_objects();
        lines.insert(format!("{name} {binding}"));

        for rule in object["rules"].as_array().into_iter().flatten() {
            let mut product = vec![name.clone()];
            for field in ["verbs", "apiGroups", "resources", "resourceNames"] {
                let Some(values) = rule[field].as_array() else { continue };
                product = product
                    .iter()
                    .flat_map(|line| values.iter().map(move |it| format!("{line} {it}")))
                    .collect();
            }
            lines.extend(product);
        }
    }
    Ok(lines)
}

#[test]
fn the_chart_grants_what_the_binary_prints() -> Result<()> {
    for (features, manages_grants) in [
        ("controllers", false),
        ("admission", false),
        ("scheduler", false),
        ("controllers,admission,scheduler", true),
    ] {
        let mut helm = render(Helm::V4)?;
        for feature in ["controllers", "admission", "scheduler"] {
            helm.arg(format!("--set={feature}.enabled={}", features.contains(feature)));
        }
        let chart = permissions(&succeed(helm.arg(format!("--set=rbac.manageGrants={manages_grants}")))?)?;

        let mut orlop = Command::new(binary()?);
        orlop.args(["attach", "permissions", "--namespace=plugins", "--enable", features]);
        let printed = permissions(&succeed(orlop.args(manages_grants.then_some("--manage-grants")))?)?;

        ensure!(!printed.is_empty());
        ensure!(
            chart == printed,
            "with {features}, the chart lacks {:#?} and adds {:#?}",
            &printed - &chart,
            &chart - &printed
        );
    }
    Ok(())
}

#[test]
fn invalid_values_are_rejected() -> Result<()> {
    for (argument, message) in [
        ("--set=schedulerName=orlop", "schedulerName"),
        ("--set=scheduler.enable=true", "'enable'"),
        ("--set=replicaCount=0", "replicaCount"),
        ("--set=image.repository=orlop:1", "repository"),
        ("--set=controllers.enabled=false,admission.enabled=false", "at least one"),
        ("--set=policies.plugins=plugins.yaml", "--set-file"),
        ("--set=policies.scheduler=profiles: []", "scheduler.enabled"),
        ("--set=webhook.clientCA=ca.crt", "--set-file"),
        ("--set=networkPolicy.enabled=true", "networkPolicy.apiServers"),
        ("--namespace=default", "its own namespace"),
    ] {
        for helm in [Helm::V3, Helm::V4] {
            let output = capture(render(helm)?.arg(argument))?;
            ensure!(!output.success && output.stderr.contains(message), "{argument}: {}", output.stderr);
        }
    }
    Ok(())
}
