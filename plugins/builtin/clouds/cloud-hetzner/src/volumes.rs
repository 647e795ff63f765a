//! Volumes.

use crate::api::{Api, id_of};
use crate::servers;
use orlop_sdk::apimachinery::json::text;
use orlop_sdk::cloud::{NewVolume, Outcome, Stop, Volume};
use serde_json::{Value, json};

const KIND: &str = "volume";
/// The number of bytes in what the API calls a GB.
const UNIT: u64 = 1 << 30;
const MIN_SIZE: u64 = 10;

pub(crate) fn number(id: &str) -> Outcome<u64> {
    id.parse().map_err(|_| format!("{id} is not a Hetzner volume ID").into())
}

pub(crate) fn create(api: &Api<'_>, wanted: &NewVolume) -> Outcome<Volume> {
    if let Some(key) = wanted.parameters.keys().find(|key| *key != "location") {
        return Err(format!("unknown StorageClass parameter {key}: only `location` is supported").into());
    }
    let new = || {
        let location = if wanted.instance.is_empty() {
            wanted.parameters.get("location").unwrap_or(&api.config.location).clone()
        } else {
            let server = api.get("server", servers::number(&wanted.instance)?)?;
            text(&server.ok_or("the server of the PVC's node no longer exists")?["location"]["name"])
                .to_owned()
        };
        Ok(json!({ "size": wanted.bytes.div_ceil(UNIT).max(MIN_SIZE), "location": location }))
    };
    let found = api.ensure(KIND, &wanted.name, new)?;
    if found["status"] != "available" {
        return Err(Stop::Wait("the volume is being created".into()));
    }
    Ok(Volume {
        id: id_of(&found)?.to_string(),
        bytes: found["size"].as_u64().unwrap_or_default().saturating_mul(UNIT),
        topology: [("topology.kubernetes.io/region".into(), text(&found["location"]["name"]).to_owned())]
            .into(),
    })
}

pub(crate) fn attach(api: &Api<'_>, id: u64, server: u64) -> Outcome<String> {
    let found = api.get(KIND, id)?.ok_or_else(|| format!("the project has no volume {id}"))?;
    match found["server"].as_u64() {
        Some(has) if has == server => {}
        Some(has) => return Err(format!("the volume {id} is attached to another server, {has}").into()),
        None => api.act(KIND, &found, &[("attach", json!({ "server": server, "automount": false }))])?,
    }
    Ok(text(&found["linux_device"]).to_owned())
}

pub(crate) fn detach(api: &Api<'_>, id: u64, server: u64) -> Outcome<()> {
    match api.get(KIND, id)? {
        Some(found) if found["server"] == server => api.act(KIND, &found, &[("detach", Value::Null)]),
        _ => Ok(()),
    }
}
