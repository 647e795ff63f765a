//! Constraints on pods and their containers.

use super::Rule::{Format, NotNegative, OneOf, Required, Unique, With};
use super::{LABEL, QUALIFIED, SUBDOMAIN, Table, each};
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_found, required};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Quantity, names};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const TABLE: Table = &[
    ("Container", "restartPolicy", &[OneOf(&["Always", "Never", "OnFailure"])]),
    ("ContainerRestartRule", "action", &[Required, OneOf(&["Restart", "RestartAllContainers"])]),
    ("ContainerRestartRule", "exitCodes", &[Required]),
    ("ContainerRestartRuleOnExitCodes", "operator", &[Required, OneOf(&["In", "NotIn"])]),
    (
        "ConfigMapKeySelector SecretKeySelector ConfigMapEnvSource SecretEnvSource",
        "name",
        &[Format(|name| names::dns1123_subdomain(name.trim_end_matches('-')))],
    ),
    ("Container EphemeralContainer", "envFrom", &[With(sources_of_variables)]),
    ("Container", "resizePolicy", &[With(resize_policy)]),
    ("Container EphemeralContainer", "volumeMounts", &[With(recursive_read_only)]),
    ("CSIVolumeSource", "nodePublishSecretRef", &[With(secret_name)]),
    ("HTTPGetAction", "httpHeaders", &[With(headers)]),
    ("NodeSelectorTerm", "matchFields[]", &[With(node_names)]),
    ("ObjectFieldSelector", "", &[With(field_version)]),
    ("PodReadinessGate", "conditionType", &[Required, QUALIFIED]),
    ("PodCondition", "type", &[Required, QUALIFIED]),
    ("PodCondition PodStatus", "observedGeneration", &[NotNegative]),
    ("PodOS", "name", &[Required, OneOf(&["linux", "windows"])]),
    ("PodResourceClaim", "", &[With(source_of_claim)]),
    ("PodResourceClaim", "name", &[Required, LABEL]),
    ("PodResourceClaim", "resourceClaimName resourceClaimTemplateName", &[SUBDOMAIN]),
    ("PodSpec", "", &[With(containers_in_their_pod)]),
    ("PodSpec", "resourceClaims", &[Unique(Some("name"))]),
    ("PodStatus", "hostIPs podIPs", &[With(addresses)]),
    (
        "PodStatus",
        "nominatedNodeName",
        &[Format(|name| if name.is_empty() { Vec::new() } else { names::dns1123_subdomain(name) })],
    ),
    ("ResourceClaim", "request", &[LABEL]),
    ("ResourceFieldSelector", "", &[With(divisor)]),
    ("ResourceRequirements", "limits requests", &[With(huge_pages)]),
    ("SeccompProfile", "localhostProfile", &[With(super::volumes::relative)]),
    ("TopologySpreadConstraint", "nodeAffinityPolicy nodeTaintsPolicy", &[OneOf(&["Honor", "Ignore"])]),
    ("WindowsSecurityContextOptions", "gmsaCredentialSpecName", &[SUBDOMAIN]),
];

fn sources_of_variables(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for source in items(list, &[]) {
        match (source.get("configMapRef"), source.get("secretRef")) {
            (None, None) => {
                errors.push(invalid(path, "", "must specify one of: `configMapRef` or `secretRef`"))
            }
            (Some(_), Some(_)) => {
                errors.push(invalid(path, "", "may not have more than one field specified at a time"))
            }
            _ => {}
        }
    }
}

fn resize_policy(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut seen = BTreeSet::new();
    for (i, policy) in items(list, &[]).iter().enumerate() {
        if let Some(twice) = seen.replace(text(policy, &["resourceName"])) {
            errors.push(duplicate(&path.index(i), twice));
        }
        for (key, known) in
            [("resourceName", ["cpu", "memory"]), ("restartPolicy", ["NotRequired", "RestartContainer"])]
        {
            crate::core::pod_spec::validation::one_of(text(policy, &[key]), &known, path, errors);
        }
    }
}

fn recursive_read_only(mounts: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for mount in items(mounts, &[]).iter().filter(|mount| mount.get("recursiveReadOnly").is_some()) {
        OneOf(&["Disabled", "Enabled", "IfPossible"]).check(
            &mount["recursiveReadOnly"],
            &path.child("recursiveReadOnly"),
            errors,
        );
        let reason = match mount["mountPropagation"].as_str() {
            _ if mount["recursiveReadOnly"] == "Disabled" => continue,
            _ if mount["readOnly"] != true => "may only be specified when readOnly is true",
            None | Some("None") => continue,
            Some(_) => "may only be specified when mountPropagation is None or not specified",
        };
        errors.push(forbidden(&path.child("recursiveReadOnly"), reason));
    }
}

fn secret_name(reference: &Value, path: &Path, errors: &mut Vec<Cause>) {
    SUBDOMAIN.check(&reference["name"], &path.child("name"), errors);
}

fn headers(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const WHY: &str = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for \
                       validation is '[-A-Za-z0-9]+')";
    for name in items(list, &[]).iter().map(|header| text(header, &["name"])) {
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            errors.push(invalid(path, name, WHY));
        }
    }
}

fn node_names(requirement: &Value, path: &Path, errors: &mut Vec<Cause>) {
    each(requirement, "values", path).for_each(|(name, path)| SUBDOMAIN.check(name, &path, errors));
}

fn field_version(selector: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if let Some(version) = selector["apiVersion"].as_str().filter(|version| *version != "v1") {
        let reason = format!("error converting fieldPath: unsupported pod version: {version}");
        errors.push(invalid(&path.child("fieldPath"), text(selector, &["fieldPath"]), &reason));
    }
}

fn source_of_claim(claim: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let reason = match (claim.get("resourceClaimName"), claim.get("resourceClaimTemplateName")) {
        (None, None) => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
        (Some(_), Some(_)) => {
            "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
        }
        _ => return,
    };
    errors.push(invalid(path, claim.clone(), reason));
}

fn containers_in_their_pod(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let claims: BTreeSet<&str> =
        items(spec, &["resourceClaims"]).iter().map(|claim| text(claim, &["name"])).collect();
    let grace = number(spec, &["terminationGracePeriodSeconds"]);
    let all = ["initContainers", "containers"].into_iter().flat_map(|list| each(spec, list, path));
    for (container, path) in all {
        let mut seen = BTreeSet::new();
        for (claim, path) in each(&container["resources"], "claims", &path.child("resources")) {
            match text(claim, &["name"]) {
                "" => errors.push(required(&path, "")),
                name if !seen.insert((name, text(claim, &["request"]))) => {
                    errors.push(duplicate(&path, name))
                }
                name if !claims.contains(name) => {
                    let mut error = not_found(&path, name);
                    error.message.push_str(": must be one of the names in pod.spec.resourceClaims");
                    errors.push(error);
                }
                _ => {}
            }
        }
        for hook in ["postStart", "preStop"] {
            let seconds = container["lifecycle"][hook]["sleep"]["seconds"].as_i64();
            if let Some(seconds) = seconds.filter(|seconds| !(0..=grace).contains(seconds)) {
                let reason =
                    format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
                errors.push(invalid(&path.child("lifecycle").child(hook).child("sleep"), seconds, &reason));
            }
        }
        if container["securityContext"]["procMount"] == "Unmasked" && spec["hostUsers"] != false {
            errors.push(invalid(
                &path.child("securityContext.procMount"),
                "Unmasked",
                "`hostUsers` must be false to use `Unmasked`",
            ));
        }
    }
    if spec["os"]["name"] == "linux" && spec["securityContext"].get("windowsOptions").is_some() {
        errors.push(forbidden(
            &path.child("securityContext.windowsOptions"),
            "windows options cannot be set for a linux pod",
        ));
    }
}

/// Does not limit the number of addresses per family, because a patch that merges a new address into the list keeps the
/// old one after it.
fn addresses(list: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (i, one) in items(list, &[]).iter().enumerate() {
        Format(names::ip).check(&text(one, &["ip"]).into(), &path.index(i), errors);
    }
}

fn divisor(selector: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const BYTES: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";
    let (resource, divisor) = (text(selector, &["resource"]), text(selector, &["divisor"]));
    let (known, of) = match resource.split_once('.').unwrap_or_default().1 {
        "cpu" => ("1m and 1", "cpu"),
        "memory" => (BYTES, "memory"),
        "ephemeral-storage" => (BYTES, "local ephemeral storage"),
        _ => (BYTES, "hugepages"),
    };
    if !matches!(divisor, "" | "0") && !known.split([' ', ',']).any(|one| one == divisor) {
        let reason = format!("only divisor's values {known} are supported with the {of} resource");
        errors.push(invalid(&path.child("divisor"), resource, &reason));
    }
}

fn huge_pages(amounts: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let bytes = |amount: &str| Quantity::parse(amount).map_or(0, Quantity::value);
    for (name, amount) in amounts.as_object().into_iter().flatten() {
        let amount = text(amount, &[]);
        if name
            .strip_prefix("hugepages-")
            .is_some_and(|page| bytes(amount).checked_rem(bytes(page)) != Some(0))
        {
            errors.push(invalid(
                &path.key(name),
                amount,
                &format!("{amount} is not positive integer multiple of {name}"),
            ));
        }
    }
}
