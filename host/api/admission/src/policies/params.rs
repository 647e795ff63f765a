//! The parameters of a policy: objects that a binding names or selects.
//!
//! Source: `CollectParams`.

use super::Evaluator;
use super::binding::ParamRef;
use super::error::ParamsError;
use crate::schema::with_unset_fields;
use crate::target::Target;
use orlop_apimachinery::Gvk;
use orlop_cacher::cache::{Filter, Scope};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::{Row, built_in};
use serde_json::Value;
use std::borrow::Cow;

impl Evaluator {
    fn row_of(&self, kind: &Gvk) -> Option<Row> {
        let is = |row: &Row| row.storage().is_some() && row.gvk() == *kind;
        built_in().find(|row| is(row)).cloned().or_else(|| self.cache.resources.served().into_iter().find(is))
    }

    /// Returns the parameter objects, or a single null if the policy or the binding has no parameters.
    ///
    /// # Errors
    /// The reference is invalid, the objects cannot be read, or a required parameter does not exist.
    pub(super) async fn policy_params(
        &self,
        target: &Target<'_>,
        kind: Option<&Gvk>,
        reference: Option<&ParamRef>,
    ) -> Result<Vec<Value>, ParamsError> {
        let Some(kind) = kind else { return Ok(vec![Value::Null]) };
        let row = self.row_of(kind).ok_or_else(|| ParamsError::UnknownKind(kind.clone()))?;
        let Some(reference) = reference else { return Ok(vec![Value::Null]) };

        let namespace = match (row.namespaced, &*reference.namespace, target.namespace) {
            (true, "", "") => {
                return Err(ParamsError::MissingNamespace);
            }
            (true, "", namespace) | (true, namespace, _) => namespace,
            (false, "", _) => "",
            (false, ..) => {
                return Err(ParamsError::UnexpectedNamespace);
            }
        };
        let cacher = self.cache.require(&row)?;
        let entries = match &reference.selector {
            Some(selector) => {
                let scope = if row.namespaced { Scope::Namespace(namespace.into()) } else { Scope::All };
                let filter = Filter { scope, labels: selector.clone(), fields: FieldFilter::default() };
                let found = cacher.list(&filter, "", 0).entries;
                cacher.ensure_readable(&filter.scope)?;
                found
            }
            None => {
                let named = Target { row: &row, namespace, name: &reference.name, subresource: None };
                match cacher.get(&named.key()) {
                    Some(entry) => vec![entry],
                    // The object may not have reached the cache yet.
                    None => {
                        let fresh = self.cache.read_from_store(&row, namespace, &reference.name).await;
                        fresh?.into_iter().collect()
                    }
                }
            }
        };
        if entries.is_empty() && reference.must_exist {
            return Err(ParamsError::NotFound);
        }
        let objects = self.converter.views(&row, &entries).await?;
        let shown = objects.iter().map(|object| with_unset_fields(Cow::Owned(object.to_value())));
        shown.map(|object| Ok(object?.into_owned())).collect()
    }
}
