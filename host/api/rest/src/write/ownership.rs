//! Tracks field ownership when an object is changed through a different API version.
//!
//! Managers own fields by their names in the manager's version. With a conversion webhook, a change to `port` may be a
//! change to another manager's `hostPort`, so the change is compared in each version that has a manager.
//!
//! Source: `structured-merge-diff/merge/update.go`.

use super::Writer;
use orlop_admission::context::RequestCx;
use orlop_admission::managed::{self, WriteKind};
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::apply::{ApplyError, Conflict};
use orlop_apimachinery::managed_fields::field_set::render;
use orlop_apimachinery::managed_fields::{Entry, Managed, compare};
use orlop_cacher::resources::conversion_webhook;
use serde_json::Value;
use std::collections::BTreeSet;

/// Formats a manager for a conflict message.
fn describe(entry: &Entry) -> String {
    let mut text = format!("{:?}", entry.manager);
    if !entry.subresource.is_empty() {
        text.push_str(&format!(" with subresource {:?}", entry.subresource));
    }
    if !entry.applies {
        text.push_str(&format!(" using {}", entry.api_version));
    }
    text
}

impl Writer {
    /// Removes the fields that a write changes from the managers of other versions.
    ///
    /// # Errors
    /// 409 if an apply without `force` conflicts.
    pub(crate) async fn update_owners(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        query: &WriteQuery,
        kind: WriteKind,
        old: &Value,
        new: &mut Value,
    ) -> Result<(), Status> {
        let row = target.row;
        if conversion_webhook(row).is_none() {
            return Ok(());
        }
        let own_version = row.gvr.api_version();
        let mut managed = Managed::decode(new).unwrap_or_default();
        let others = managed.entries.iter().map(|entry| entry.api_version.clone());
        let others: BTreeSet<String> = others.filter(|version| *version != own_version).collect();
        let is_same = |key: &str| key == "metadata" || old.get(key) == new.get(key);
        if others.is_empty() || new.as_object().is_some_and(|new| new.keys().all(|key| is_same(key))) {
            return Ok(());
        }
        let manager = managed::manager(cx, query);
        let mut conflicts = Vec::new();
        for version in others {
            let name = version.rsplit('/').next().unwrap_or_default();
            let other = self.cache.resources.find(&row.gvr.group, name, &row.gvr.resource);
            // The fields of a version that no longer exists cannot be interpreted.
            let Some((other, custom)) = other.and_then(|other| Some((other.clone(), other.custom.clone()?)))
            else {
                continue;
            };
            let before = self.converter.convert_custom(row, &other, old.clone()).await?;
            let after = self.converter.convert_custom(row, &other, new.clone()).await?;
            let change = compare(&custom.types, custom.root, &before, &after);
            let changed = change.modified.union(&change.added);
            for entry in managed.entries.iter_mut().filter(|entry| entry.api_version == version) {
                if kind == WriteKind::Applied && query.force != Some(true) && entry.manager != manager {
                    conflicts.extend(
                        entry
                            .fields
                            .intersection(&changed)
                            .paths()
                            .iter()
                            .map(|path| Conflict { manager: describe(entry), path: render(path) }),
                    );
                }
                for gone in [&changed, &change.removed] {
                    entry.fields.subtract(gone, false);
                }
            }
        }
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts).to_status(&row.gvr, target.name));
        }
        managed.encode(new);
        Ok(())
    }
}
