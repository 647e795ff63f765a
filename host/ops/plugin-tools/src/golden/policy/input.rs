//! The input of an admission plugin's test.

use crate::golden::fixtures::{Images, Scope, ScriptedResponse};
use crate::golden::format::{milliseconds, present};
use crate::golden::objects::{self, Objects};
use crate::golden::{InputError, TestInput};
use crate::head::{Head, lenient};
use crate::resources::Resources;
use crate::workbench::CheckObject;
use orlop_plugin::Manifest;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;

/// See the module.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(in crate::golden) struct AdmissionInput {
    #[serde(rename = "config")]
    _config: IgnoredAny,
    pub(in crate::golden) requests: Vec<GivenRequest>,
    #[serde(deserialize_with = "milliseconds")]
    pub(super) now: Option<u64>,
    pub(super) objects: Option<Objects>,
    https: Option<Vec<ScriptedResponse>>,
    images: Option<Images>,
}

/// An item of `requests`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(in crate::golden) struct GivenRequest {
    #[serde(deserialize_with = "lenient")]
    pub(super) title: String,
    pub(super) operation: String,
    pub(super) resource: String,
    pub(super) subresource: String,
    pub(in crate::golden) object: Value,
    pub(in crate::golden) old_object: Value,
    #[serde(deserialize_with = "lenient")]
    pub(super) namespace: Option<String>,
    #[serde(deserialize_with = "lenient")]
    pub(super) name: Option<String>,
    pub(super) user: Option<User>,
    #[serde(deserialize_with = "present")]
    pub(super) options: Option<Value>,
    pub(super) dry_run: bool,
    pub(super) seed: u64,
    /// An object or a list of objects under each name.
    pub(super) context: BTreeMap<String, Value>,
    pub(super) objects: Option<Objects>,
    https: Option<Vec<ScriptedResponse>>,
    images: Option<Images>,
    /// The `object` without defaults.
    #[serde(skip)]
    pub(super) written_object: Value,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct User {
    pub(super) username: String,
    pub(super) uid: String,
    pub(super) groups: Vec<String>,
    pub(super) extra: BTreeMap<String, Vec<String>>,
}

impl AdmissionInput {
    pub(super) fn fixtures(&self) -> Scope<'_> {
        Scope { https: self.https.as_deref(), images: self.images.as_ref(), ..Scope::default() }
    }
}

impl TestInput for AdmissionInput {
    fn prepare(&mut self, manifest: &Manifest, check: CheckObject) -> Result<(), InputError> {
        let resources = Resources::of(manifest);
        let group = |prefix: &str, objects: &mut Option<Objects>| match objects {
            None => Ok(()),
            Some(_) if manifest.queries.is_none() => {
                Err(InputError::Unused { at: format!("{prefix}objects"), needs: "queries" })
            }
            Some(objects) => objects.group(prefix, manifest, &resources, check),
        };

        group("", &mut self.objects)?;
        self.fixtures().check("", manifest)?;

        for (i, request) in self.requests.iter_mut().enumerate() {
            let prefix = format!("requests[{i}].");
            group(&prefix, &mut request.objects)?;
            request.fixtures().check(&prefix, manifest)?;
            request.prepare_objects(&prefix, check)?;
            request.prepare_context(&prefix, manifest, check)?;
        }
        self.objects.iter_mut().try_for_each(|given| objects::each_resource(&mut given.by_resource, check))
    }
}

impl GivenRequest {
    pub(super) fn fixtures(&self) -> Scope<'_> {
        Scope { https: self.https.as_deref(), images: self.images.as_ref(), ..Scope::default() }
    }

    /// Returns the `apiVersion` of one of its objects, or `None` for a subresource that has its own type.
    pub(super) fn api_version_of(&self, object: &Value) -> Option<String> {
        let api_version = Some(Head::of(object).api_version).filter(|it| !it.is_empty()).unwrap_or("v1");
        matches!(self.subresource.as_str(), "" | "status").then(|| api_version.to_owned())
    }

    fn prepare_objects(&mut self, prefix: &str, check: CheckObject) -> Result<(), InputError> {
        self.written_object = self.object.clone();

        if let Some(api_version) = self.api_version_of(&self.object) {
            objects::one(
                &format!("{prefix}object"),
                (&api_version, &self.resource),
                &mut self.object,
                check,
            )?;
        }
        if let Some(api_version) = self.api_version_of(&self.old_object) {
            objects::one(
                &format!("{prefix}oldObject"),
                (&api_version, &self.resource),
                &mut self.old_object,
                check,
            )?;
        }
        Ok(())
    }

    fn prepare_context(
        &mut self,
        prefix: &str,
        manifest: &Manifest,
        check: CheckObject,
    ) -> Result<(), InputError> {
        let declared =
            manifest.admission.as_ref().map(|section| section.context.as_slice()).unwrap_or_default();

        for (name, given) in &mut self.context {
            let Some(context) = declared.iter().find(|context| context.name == *name) else {
                let known = declared.iter().map(|context| context.name.as_str()).collect();
                return Err(objects::undeclared(&format!("{prefix}context"), name, known));
            };
            let given = match given {
                Value::Array(list) => list.as_mut_slice(),
                object => std::slice::from_mut(object),
            };
            objects::each(
                &format!("{prefix}context.{name}"),
                (&context.api_version, &context.resource),
                given,
                check,
            )?;
        }
        Ok(())
    }
}
