//! Which keys of a controller the changes of a golden test wake, found out by the controller manager's own watches.

use crate::workbench::Told;
use orlop_apimachinery::{Gvk, Gvr, Object};
use orlop_client::ApiResource;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::rehearsal::{self, Change, Woken};
use orlop_plugin::{Manifest, did_you_mean};
use orlop_plugin_manager::vocabulary::{self, Known};
use serde_json::{Value, json};

/// Tells `changes` after what is there `before`.
///
/// # Errors
/// Where a change is of something that the manifest does not name.
pub(super) fn wakes(
    manifest: &Manifest,
    before: Vec<Told>,
    changes: Vec<Told>,
) -> Result<Vec<Vec<Value>>, String> {
    let section = manifest.controller.as_ref().ok_or("it is no controller")?;
    let declaration = Declaration::parse(&section.0).map_err(|e| e.to_string())?;
    let named = rehearsal::named_resources(&declaration);
    let mut served: Vec<ApiResource> = Vec::new();
    let mut read = |told: &Told| -> Result<(Gvr, Object), String> {
        let Told { at, resource, object, .. } = told;
        let gvr = resource
            .rsplit_once('/')
            .map(|(api_version, plural)| Gvr::from_api_version(api_version, plural))
            .ok_or_else(|| format!("{at}: `{resource}` must be apiVersion/resource, such as `v1/pods`"))?;
        if let Some(named) = named.as_ref().filter(|named| !named.contains(&gvr)) {
            let named: Vec<String> = named.iter().map(ToString::to_string).collect();
            let near = did_you_mean(resource, named.iter().map(String::as_str));
            return Err(format!("{at}: the manifest names no {resource}{near}"));
        }
        let kind = match vocabulary::resource(&gvr.api_version(), &gvr.resource)
            .map_err(|e| format!("{at}: {e}"))?
        {
            Known::Type(id) => {
                vocabulary::fields(id, object).map_err(|e| format!("{at}: {e}"))?;
                vocabulary::kind_of(id)
            }
            Known::Foreign => None,
        };
        if !served.iter().any(|one| one.gvr == gvr) {
            let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
            served.push(ApiResource {
                gvr: gvr.clone(),
                gvk: kind.map_or_else(
                    || Gvk::from_api_version(&gvr.api_version(), text("/kind")),
                    |kind| kind.gvk.clone(),
                ),
                namespaced: kind
                    .map_or_else(|| !text("/metadata/namespace").is_empty(), |kind| kind.namespaced),
                verbs: ["list", "watch", "delete"].map(str::to_owned).to_vec(),
                preferred: true,
                aggregated: false,
            });
        }
        Ok((gvr, Object::from_value(object).map_err(|e| format!("{at}: {e}"))?))
    };
    let before = before.iter().map(&mut read).collect::<Result<Vec<_>, _>>()?;
    let mut changed = Vec::with_capacity(changes.len());
    for told in &changes {
        let (gvr, object) = read(told)?;
        changed.push((gvr, if told.is_gone { Change::Went(object) } else { Change::Is(object) }));
    }
    let woken = rehearsal::wakes(&declaration, served, before, changed)?;
    Ok(woken.iter().map(|keys| keys.iter().map(key).collect()).collect())
}

/// As in a request, so that it can be copied into one.
fn key(woken: &Woken) -> Value {
    let mut key = json!({ "name": woken.name });
    if !woken.namespace.is_empty() {
        key["namespace"] = woken.namespace.as_str().into();
    }
    if let Some(resource) = &woken.resource {
        key["apiVersion"] = resource.api_version().into();
        key["resource"] = resource.resource.as_ref().into();
    }
    key
}
