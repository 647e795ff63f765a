//! Finds the objects without which a webhook, a policy binding or a plugin would admit everything, or nothing.

use super::{Live, Retention};
use crate::manifest::SOURCE;
use orlop_apimachinery::{Gvk, Gvr};
use orlop_plugin_api::Plugin;
use orlop_types::admissionregistration::v1::{ParamKind, ParamRef, ServiceReference};
use orlop_types::{Kind, nullable};
use serde::Deserialize;
use serde_json::Value;

const ADMISSION_GROUP: &str = "admissionregistration.k8s.io";

/// The references of a CRD, or of any kind in [`ADMISSION_GROUP`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct Policy {
    #[serde(deserialize_with = "nullable")]
    webhooks: Vec<Webhook>,
    spec: PolicySpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PolicySpec {
    #[serde(deserialize_with = "nullable")]
    conversion: Conversion,
    policy_name: Option<String>,
    param_ref: Option<ParamRef>,
    param_kind: Option<ParamKind>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Conversion {
    webhook: Option<Webhook>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Webhook {
    #[serde(deserialize_with = "nullable")]
    client_config: ClientConfig,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClientConfig {
    service: Option<ServiceReference>,
}

/// What the `status.admission` of a Plugin records about the objects that one of its revisions looks up.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AdmissionRecord {
    revision: Option<u64>,
    context: Option<Vec<Lookup>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Lookup {
    api_version: String,
    resource: String,
    object_name: Option<String>,
}

/// An entry of a Plugin's `status.needs`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Need {
    #[serde(deserialize_with = "nullable")]
    resources: Vec<String>,
}

/// Returns those of the `removed` objects that `user` needs.
pub(super) fn needed_by<'a>(
    user: &Live,
    all: &[Live],
    removed: &'a [Live],
) -> Result<Vec<&'a Live>, Box<Retention>> {
    if user.is("orlop.dev", "Plugin") {
        plugin_inputs(user, removed).map_err(|error| user.unreadable(error))
    } else if user.id.0 == ADMISSION_GROUP || user.is_crd() {
        policy_inputs(&user.parse()?, all, removed)
    } else {
        Ok(Vec::new())
    }
}

fn policy_inputs<'a>(
    policy: &Policy,
    all: &[Live],
    removed: &'a [Live],
) -> Result<Vec<&'a Live>, Box<Retention>> {
    let webhooks = policy.webhooks.iter().chain(&policy.spec.conversion.webhook);
    let services: Vec<&Live> = webhooks
        .filter_map(|webhook| {
            let to = webhook.client_config.service.as_ref()?;
            removed.iter().find(|it| {
                it.is("", "Service") && to.namespace == it.object.namespace() && to.name == it.object.name()
            })
        })
        .collect();

    // Nothing records which workloads, settings and roles stand behind a Service, so its neighbors stay with it.
    let serves = |live: &Live| {
        services.iter().any(|service| {
            service.object.namespace() == live.object.namespace()
                || service.object.annotation(SOURCE) == live.object.annotation(SOURCE)
        })
    };

    let kinds = parameter_kinds(policy, all)?;
    let matches =
        |named: &Option<String>, actual: &str| named.as_ref().is_none_or(|it| it.is_empty() || it == actual);
    let is_parameter = |live: &Live| {
        policy.spec.param_ref.as_ref().is_some_and(|to| {
            (live.is("", "ConfigMap") || kinds.iter().any(|it| live.is(&it.group, &it.kind)))
                && matches(&to.namespace, live.object.namespace())
                && matches(&to.name, live.object.name())
        })
    };

    Ok(removed.iter().filter(|live| serves(live) || is_parameter(live)).collect())
}

/// Returns the `paramKind` of the policies that a binding may refer to.
fn parameter_kinds(binding: &Policy, all: &[Live]) -> Result<Vec<Gvk>, Box<Retention>> {
    let Some(name) = &binding.spec.policy_name else { return Ok(Vec::new()) };

    let mut kinds = Vec::new();
    for live in all.iter().filter(|it| it.id.0 == ADMISSION_GROUP && it.id.3 == *name) {
        if let Some(ParamKind { api_version, kind }) = live.parse::<Policy>()?.spec.param_kind {
            kinds.push(Gvk::from_api_version(&api_version.unwrap_or_default(), &kind.unwrap_or_default()));
        }
    }
    Ok(kinds)
}

/// Returns the objects from which a custom plugin may read its policy: ConfigMaps, and those that it looks up by name.
fn plugin_inputs<'a>(plugin: &Live, removed: &'a [Live]) -> Result<Vec<&'a Live>, serde_json::Error> {
    let Plugin { spec, status, .. } = Plugin::from_json(&plugin.object.unmanaged_bytes())?;
    let is_builtin = spec.source.builtin.is_some() && status.needs.is_none();
    if is_builtin || !matches!(&*status.kind, "admission" | "scheduler") {
        return Ok(Vec::new());
    }

    let admission: AdmissionRecord = nullable(status.admission.unwrap_or(Value::Null))?;
    let needs: Vec<Need> = nullable(status.needs.unwrap_or(Value::Null))?;

    // Only the permissions are recorded for a candidate, for a scheduler plugin, and by release 0.2.0.
    let has_context = admission.context.is_some()
        && admission.revision == status.active_revision
        && status.candidate_revision.is_none();
    let reads_any_config_map =
        !has_context && needs.iter().flat_map(|it| &it.resources).any(|it| it == "configmaps");

    let is_input = |live: &&Live| {
        admission.context.iter().flatten().any(|lookup| lookup.may_read(live))
            || reads_any_config_map && live.is("", "ConfigMap")
    };
    Ok(removed.iter().filter(is_input).collect())
}

impl Lookup {
    fn may_read(&self, live: &Live) -> bool {
        let gvr = Gvr::from_api_version(&self.api_version, &self.resource);
        let may_be_named = |name: &str| name.contains('{') || name == live.object.name();

        *gvr.group == *live.id.0
            && *gvr.resource == *live.resource
            && self.object_name.as_deref().map_or(live.is("", "ConfigMap"), may_be_named)
    }
}
