//! Uses the controller manager's own watches to find the keys that the changes of a golden test enqueue.

use crate::golden::InputError;
use crate::workbench::ObjectChange;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::{Gvk, Gvr, Object};
use orlop_client::ApiResource;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::simulation::{self, Change, EnqueuedKey};
use orlop_plugin::{Kind, Manifest, did_you_mean};
use orlop_plugin_set::vocabulary::{self, Known};
use serde_json::{Value, json};

/// Applies `changes` to the objects in `before`, and returns the keys that each change enqueues.
///
/// # Errors
/// If an object is invalid, or the manifest does not name its resource.
pub(super) fn wakes(
    manifest: &Manifest,
    before: Vec<ObjectChange>,
    changes: Vec<ObjectChange>,
) -> Result<Vec<Vec<Value>>, InputError> {
    let section = manifest.controller.as_ref().ok_or(InputError::MissingSection(Kind::Controller))?;
    let declaration = Declaration::parse(&section.0)?;
    let named = simulation::named_resources(&declaration);
    let mut served: Vec<ApiResource> = Vec::new();
    let mut read = |object_change: &ObjectChange| -> Result<(Gvr, Object), InputError> {
        let ObjectChange { at, resource, object, .. } = object_change;
        let gvr = resource
            .rsplit_once('/')
            .map(|(api_version, plural)| Gvr::from_api_version(api_version, plural))
            .ok_or_else(|| InputError::invalid_resource(format!("the resource of {at}")))?;
        if let Some(named) = named.as_ref().filter(|named| !named.contains(&gvr)) {
            let named: Vec<String> = named.iter().map(ToString::to_string).collect();
            let suggestion = did_you_mean(resource, named.iter().map(String::as_str));
            return Err(InputError::NotWatched { at: at.clone(), resource: resource.clone(), suggestion });
        }
        let kind = match vocabulary::resource(&gvr.api_version(), &gvr.resource)
            .map_err(|error| InputError::schema(at, error))?
        {
            Known::Type(id) => {
                vocabulary::fields(id, object).map_err(|error| InputError::schema(at, error))?;
                vocabulary::kind_of(id)
            }
            Known::Foreign => None,
        };
        if !served.iter().any(|one| one.gvr == gvr) {
            served.push(ApiResource {
                gvr: gvr.clone(),
                gvk: kind.map_or_else(
                    || Gvk::from_api_version(&gvr.api_version(), text(object, "/kind")),
                    |kind| kind.gvk.clone(),
                ),
                namespaced: kind
                    .map_or_else(|| !text(object, "/metadata/namespace").is_empty(), |kind| kind.namespaced),
                verbs: ["list", "watch", "delete"].map(str::to_owned).to_vec(),
                preferred: true,
                aggregated: false,
            });
        }
        Ok((gvr, Object::from_value(object).map_err(|source| InputError::Object { at: at.clone(), source })?))
    };
    let before = before.iter().map(&mut read).collect::<Result<Vec<_>, _>>()?;
    let mut changed = Vec::with_capacity(changes.len());
    for object_change in &changes {
        let (gvr, object) = read(object_change)?;
        changed.push((
            gvr,
            if object_change.is_deleted { Change::Removed(object) } else { Change::Updated(object) },
        ));
    }
    let woken = simulation::wakes(&declaration, served, before, changed).map_err(InputError::Changes)?;
    Ok(woken.iter().map(|keys| keys.iter().map(key).collect()).collect())
}

/// Formats a key as in a request, so that it can be copied into one.
fn key(woken: &EnqueuedKey) -> Value {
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
