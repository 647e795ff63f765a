//! Servers.

use crate::api::{Api, id_of};
use orlop_sdk::apimachinery::json::text;
use orlop_sdk::cloud::{Instance, NewInstance, Outcome, State};
use serde::Deserialize;
use serde_json::{Value, json};

/// The provider ID scheme of Hetzner's own controller.
const SCHEME: &str = "hcloud://";

/// `spec.parameters` of an Instance.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Parameters {
    server_type: String,
    /// An image name or a snapshot ID.
    image: Value,
    location: Option<String>,
    #[serde(default)]
    ssh_keys: Vec<String>,
    #[serde(default)]
    firewalls: Vec<u64>,
    placement_group: Option<u64>,
}

pub(crate) fn number(id: &str) -> Outcome<u64> {
    id.strip_prefix(SCHEME)
        .and_then(|it| it.parse().ok())
        .ok_or_else(|| format!("{id} is not a Hetzner server ID").into())
}

pub(crate) fn instance(server: &Value) -> Outcome<Instance> {
    let location = text(&server["location"]["name"]).to_owned();
    Ok(Instance {
        id: format!("{SCHEME}{}", id_of(server)?),
        name: text(&server["name"]).to_owned(),
        state: match server["status"].as_str() {
            Some("running") => State::Running,
            Some("off") => State::Stopped,
            _ => State::Unknown,
        },
        kind: text(&server["server_type"]["name"]).to_owned(),
        region: location.clone(),
        zone: location,
    })
}

pub(crate) fn ensure(api: &Api<'_>, wanted: &NewInstance) -> Outcome<Instance> {
    let new = || {
        let given = Parameters::deserialize(&wanted.parameters).map_err(|e| format!("parameters: {e}"))?;
        if wanted.user_data.is_empty() {
            return Err("userData is required: without it, the server would never join the cluster".into());
        }
        let mut body = json!({
            "server_type": given.server_type, "image": given.image.as_str().map_or_else(|| given.image.to_string(), str::to_owned),
            "location": given.location.as_ref().unwrap_or(&api.config.location), "ssh_keys": given.ssh_keys,
            "firewalls": given.firewalls.iter().map(|id| json!({ "firewall": id })).collect::<Value>(),
            "networks": api.config.network.as_slice(), "user_data": wanted.user_data,
        });
        if let Some(group) = given.placement_group {
            body["placement_group"] = group.into();
        }
        Ok(body)
    };
    instance(&api.ensure("server", &wanted.name, new)?)
}
