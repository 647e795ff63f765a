//! The input of a controller's test. Preparing it completes each request with what the host derives from an object.

use crate::golden::changes::GivenChange;
use crate::golden::fixtures::{Images, Scope, ScriptedResponse};
use crate::golden::format::{milliseconds, present};
use crate::golden::objects::{self, Objects};
use crate::golden::{InputError, TestInput};
use crate::head::{Head, Metadata, lenient};
use crate::reconcile::Key;
use crate::resources::Resources;
use crate::workbench::CheckObject;
use orlop_apimachinery::Object;
use orlop_controller_manager::Declaration;
use orlop_controller_manager::declaration::{Input, InputRule};
use orlop_controller_manager::simulation::{count_input, project_input};
use orlop_plugin::Manifest;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// See the module.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ControllerInput {
    #[serde(rename = "config")]
    _config: IgnoredAny,
    #[serde(deserialize_with = "milliseconds")]
    pub(crate) now: Option<u64>,
    pub(crate) requests: Vec<ControllerRequest>,
    pub(in crate::golden) objects: Objects,
    pub(in crate::golden) changes: Vec<GivenChange>,
    https: Option<Vec<ScriptedResponse>>,
    images: Option<Images>,
    collections: Option<Vec<String>>,
    remains: Vec<String>,
}

/// An item of `requests`. It is serialized as the host sends it, without the fields that only a test has.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct ControllerRequest {
    #[serde(deserialize_with = "lenient", skip_serializing)]
    title: String,
    pub(crate) key: Key,
    pub(crate) object: Value,
    pub(crate) inputs: BTreeMap<String, Vec<Value>>,
    attempt: u64,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    failure: Option<Value>,
    memo: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) children: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    finalizing: Option<bool>,
    #[serde(skip_serializing)]
    collections: Option<Vec<String>>,
    #[serde(skip_serializing)]
    remains: Vec<String>,
    #[serde(skip_serializing)]
    pub(in crate::golden) objects: Objects,
    #[serde(skip_serializing)]
    https: Option<Vec<ScriptedResponse>>,
    #[serde(skip_serializing)]
    images: Option<Images>,
    /// The `children` without defaults.
    #[serde(skip)]
    pub(super) written_children: Vec<Value>,
}

impl ControllerInput {
    pub(crate) fn fixtures(&self) -> Scope<'_> {
        Scope {
            https: self.https.as_deref(),
            images: self.images.as_ref(),
            collections: self.collections.as_deref(),
            remains: &self.remains,
        }
    }
}

impl TestInput for ControllerInput {
    fn prepare(&mut self, manifest: &Manifest, check: CheckObject) -> Result<(), InputError> {
        let resources = Resources::of(manifest);
        self.fixtures().check("", manifest)?;
        // Otherwise the objects exist only for the `changes`, which check them against the watches.
        if manifest.queries.is_some() || self.changes.is_empty() {
            self.objects.group("", manifest, &resources, check)?;
        }

        let declaration =
            manifest.controller.as_ref().map(|section| Declaration::parse(&section.0)).transpose()?;
        for (i, request) in self.requests.iter_mut().enumerate() {
            let at = format!("requests[{i}]");
            let prefix = format!("{at}.");
            request.fixtures().check(&prefix, manifest)?;
            request.objects.group(&prefix, manifest, &resources, check)?;

            if let Some(declaration) = &declaration {
                request.prepare_children(&at, declaration, &resources, check)?;
                request.prepare_object(&at, declaration, &resources, check)?;
                request.prepare_inputs(&at, declaration, check)?;
            }
        }
        objects::each_resource(&mut self.objects.by_resource, check)
    }
}

impl ControllerRequest {
    pub(crate) fn title(&self) -> &str {
        if self.title.is_empty() { self.key.name() } else { &self.title }
    }

    pub(crate) fn is_finalizing(&self) -> bool {
        self.finalizing == Some(true)
    }

    pub(crate) fn fixtures(&self) -> Scope<'_> {
        Scope {
            https: self.https.as_deref(),
            images: self.images.as_ref(),
            collections: self.collections.as_deref(),
            remains: &self.remains,
        }
    }

    /// Returns it as the host sends it to a controller that returns plans.
    pub(crate) fn to_batch(&self, now: Option<u64>) -> String {
        json!({ "now": now.unwrap_or(0), "items": [self] }).to_string()
    }

    fn prepare_children(
        &mut self,
        at: &str,
        declaration: &Declaration,
        resources: &Resources,
        check: CheckObject,
    ) -> Result<(), InputError> {
        self.written_children = self.children.clone().unwrap_or_default();

        for (i, child) in self.children.iter_mut().flatten().enumerate() {
            let at = format!("{at}.children[{i}]");
            let owned = find_declared(&at, child, "owns", |_| declaration.owned(child))?;
            objects::complete(&at, (&owned.api_version, &owned.resource), child, resources, check)?;
        }
        Ok(())
    }

    /// For a controller with `primaries`, this also sets `key`, `children` and `finalizing`.
    fn prepare_object(
        &mut self,
        at: &str,
        declaration: &Declaration,
        resources: &Resources,
        check: CheckObject,
    ) -> Result<(), InputError> {
        let object_at = format!("{at}.object");

        let mut has_finalizer = false;
        if !self.object.is_null() && !declaration.primaries.is_empty() {
            let primary = find_declared(&object_at, &self.object, "primaries", |head| {
                declaration
                    .primaries
                    .iter()
                    .find(|it| it.api_version == head.api_version && it.kind == head.kind)
            })?;
            objects::complete(
                &object_at,
                (&primary.api_version, &primary.resource),
                &mut self.object,
                resources,
                check,
            )?;

            let metadata = Metadata::of(&self.object);
            self.key = Key {
                namespace: Some(metadata.namespace.to_owned()),
                name: Some(metadata.name.to_owned()),
                api_version: Some(primary.api_version.clone()),
                resource: Some(primary.resource.clone()),
            };
            self.children.get_or_insert_default();

            has_finalizer = !primary.finalizer.is_empty();
            if has_finalizer && metadata.is_being_deleted() {
                self.finalizing = Some(true);
            }
        }
        if self.is_finalizing() && !has_finalizer {
            return Err(InputError::Unused { at: format!("{at}.finalizing"), needs: "finalizer" });
        }

        let resource = match (&self.key.resource, &declaration.primary) {
            (None, Some(primary)) => (primary.api_version.as_str(), primary.resource.as_str()),
            _ => (self.key.api_version(), self.key.resource()),
        };
        objects::one(&object_at, resource, &mut self.object, check)
    }

    fn prepare_inputs(
        &mut self,
        at: &str,
        declaration: &Declaration,
        check: CheckObject,
    ) -> Result<(), InputError> {
        for (name, given) in &mut self.inputs {
            let Some(input) = declaration.inputs.iter().find(|input| input.name == *name) else {
                let known = declaration.inputs.iter().map(|input| input.name.as_str()).collect();
                return Err(objects::undeclared(&format!("{at}.inputs"), name, known));
            };
            if input.resource.is_empty() {
                continue;
            }

            let at = format!("{at}.inputs.{name}");
            objects::each(&at, (&input.api_version, &input.resource), given, check)?;

            // The cluster has the whole objects. Those in `objects` come later, and so replace their namesakes.
            let key = format!("{}/{}", input.api_version, input.resource);
            self.objects.by_resource.entry(key).or_default().splice(..0, given.iter().cloned());
            reduce(&at, input, given)?;
        }
        Ok(())
    }
}

/// Returns the entry of the manifest's `list` that `find` selects for the kind of an object.
fn find_declared<T>(
    at: &str,
    object: &Value,
    list: &'static str,
    find: impl FnOnce(&Head<'_>) -> Option<T>,
) -> Result<T, InputError> {
    let head = Head::of(object);
    let Head { api_version, kind, metadata } = &head;
    objects::require(at, &[("apiVersion", api_version), ("kind", kind), ("metadata.name", metadata.name)])?;

    find(&head).ok_or_else(|| InputError::UndeclaredKind {
        at: at.to_owned(),
        kind: format!("{api_version} {kind}"),
        list,
    })
}

/// Replaces the objects of an input with their counts or their declared fields, if the host would.
fn reduce(at: &str, input: &Input, objects: &mut Vec<Value>) -> Result<(), InputError> {
    let parse = |(i, object)| {
        Object::from_value(object).map_err(|source| InputError::Object { at: format!("{at}[{i}]"), source })
    };
    let parsed = || objects.iter().enumerate().map(parse).collect::<Result<Vec<_>, _>>();

    *objects = match &input.by {
        InputRule::OwnedCounts { group_by } => count_input(group_by, &parsed()?),
        _ if input.fields.is_empty() => return Ok(()),
        _ => parsed()?.iter().map(|object| project_input(&input.fields, object)).collect(),
    };
    Ok(())
}
