//! What the handlers of a plugin declare that they read and write, and the permissions that follow.

use crate::plugin::compact;
use crate::resource::RuleTarget;
use crate::{Error, Object, Resource, Result, bail};
use orlop_sdk::apimachinery::json::text;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A way to write a resource.
#[derive(Clone, Copy)]
pub(crate) struct Use {
    /// The method that declares it.
    name: &'static str,
    verbs: &'static [&'static str],
}

impl Use {
    pub(crate) const OWNS: Self = Self { name: "owns", verbs: &["create", "patch", "delete"] };
    pub(crate) const APPLIES: Self = Self { name: "applies", verbs: &["create", "patch"] };
    pub(crate) const CREATES: Self = Self { name: "creates", verbs: &["create"] };
    pub(crate) const PATCHES: Self = Self { name: "patches", verbs: &["patch"] };
    pub(crate) const DELETES: Self = Self { name: "deletes", verbs: &["delete"] };
}

#[derive(Default)]
pub(crate) struct Access {
    pub(crate) images: bool,
    pub(crate) endpoints: BTreeSet<&'static str>,
    pub(crate) reads: Vec<Resource>,
    writes: BTreeMap<&'static str, Vec<Resource>>,
    verbs: BTreeMap<RuleTarget, BTreeSet<&'static str>>,
}

impl Access {
    pub(crate) fn declare(&mut self, how: Use, resources: &[Resource]) {
        self.writes.entry(how.name).or_default().extend(resources);
        for resource in resources {
            self.permit(resource, how.verbs);
        }
    }

    pub(crate) fn permit(&mut self, resource: &Resource, verbs: &[&'static str]) {
        self.verbs.entry(resource.target()).or_default().extend(verbs);
    }

    pub(crate) fn written(&self, how: Use) -> &[Resource] {
        self.writes.get(how.name).map_or(&[], Vec::as_slice)
    }

    /// Returns the declared resource of an object.
    pub(crate) fn find(&self, how: Use, object: &Object, subresource: &str) -> Result<&Resource> {
        let mut declared = self.written(how).iter();
        declared.find(|resource| resource.matches(object) && resource.subresource == subresource).ok_or_else(
            || {
                let name = format!("{} {} {subresource}", text(&object["apiVersion"]), object.kind());
                Error::new(format!("{} is not declared: add it to `{}`", name.trim_end(), how.name))
            },
        )
    }

    pub(crate) fn permissions(&self) -> Result<Vec<Value>> {
        if self.verbs.keys().any(|target| target.path.starts_with('*')) {
            bail!("kinds::ANY can only select the requests of an admission handler");
        }
        let rule = |(target, verbs): (&RuleTarget, _)| json!({ "apiGroups": [target.group], "resources": [target.path], "verbs": verbs });
        Ok(self.verbs.iter().map(rule).collect())
    }

    /// Returns one entry for each resource, in the order of [`distinct`], which covers all of its declarations.
    pub(crate) fn merged_reads(&self) -> Result<Vec<Value>> {
        let merge = |first: &Resource| {
            let reads = || self.reads.iter().filter(|read| read.is(first));
            if reads().any(|read| read.namespace != first.namespace) {
                bail!("all `reads` of {} must have the same `within`", first.kind);
            }

            let indexes: BTreeSet<_> = reads().flat_map(|read| read.indexes).collect();
            let mut fields: BTreeSet<_> = reads().flat_map(|read| read.fields).collect();
            if reads().any(|read| read.fields.is_empty()) {
                fields.clear();
            }
            let entry = json!({ "namespace": first.namespace, "indexes": indexes, "fields": fields });
            Ok(first.locate(compact(entry)))
        };
        distinct(&self.reads).iter().map(merge).collect()
    }

    pub(crate) fn queries(&self) -> Result<Value> {
        if self.reads.iter().any(|read| !read.namespace.is_empty()) {
            bail!("`within` is only for scheduling rules: confine this plugin with `spec.namespaces`");
        }
        Ok(compact(
            json!({ "reads": self.merged_reads()?, "endpoints": self.endpoints, "images": self.images }),
        ))
    }
}

/// Returns the first declaration of each resource.
pub(crate) fn distinct(resources: &[Resource]) -> Vec<Resource> {
    let mut distinct = Vec::new();
    for resource in resources {
        if !distinct.iter().any(|other| resource.is(other)) {
            distinct.push(*resource);
        }
    }
    distinct
}
