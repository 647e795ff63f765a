//! The parameters of a policy: objects that a binding names or selects.
//!
//! Source: `CollectParams`.

use super::Evaluator;
use super::binding::ParamRef;
use crate::target::Target;
use orlop_apimachinery::Gvk;
use orlop_cacher::cache::{Filter, Scope};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::{Row, built_in};
use serde_json::Value;

impl Evaluator {
    fn row_of(&self, kind: &Gvk) -> Option<Row> {
        let is = |row: &Row| row.storage().is_some() && row.gvk() == *kind;
        built_in().find(|row| is(row)).cloned().or_else(|| self.cache.resources.served().into_iter().find(is))
    }

    /// The objects; one null where the policy or the binding wants none.
    ///
    /// # Errors
    /// Why there is none where there must be one.
    pub(super) async fn policy_params(
        &self,
        target: &Target<'_>,
        kind: Option<&Gvk>,
        reference: Option<&ParamRef>,
    ) -> Result<Vec<Value>, String> {
        let (Some(kind), Some(reference)) = (kind, reference) else { return Ok(vec![Value::Null]) };
        let row = self.row_of(kind);
        let row = row.ok_or_else(|| format!("paramKind kind `{kind}` not known"))?;
        let namespace = match (row.namespaced, &*reference.namespace, target.namespace) {
            (true, "", "") => {
                return Err(
                    "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                        .to_owned(),
                );
            }
            (true, "", namespace) | (true, namespace, _) => namespace,
            (false, "", _) => "",
            (false, ..) => {
                return Err(
                    "paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned()
                );
            }
        };
        let cacher = self.cache.require(&row).map_err(|status| status.message)?;
        let entries = match &reference.selector {
            Some(selector) => {
                let scope = if row.namespaced { Scope::Namespace(namespace.into()) } else { Scope::All };
                let filter = Filter { scope, labels: selector.clone(), fields: FieldFilter::default() };
                let found = cacher.list(&filter, "", 0).entries;
                cacher.ensure_readable(&filter.scope).map_err(|status| status.message)?;
                found
            }
            None => {
                let named = Target { row: &row, namespace, name: &reference.name, subresource: None };
                match cacher.get(&named.key()) {
                    Some(entry) => vec![entry],
                    // It may be too new for the cache.
                    None => {
                        let fresh = self.cache.read_from_store(&row, namespace, &reference.name).await;
                        fresh.map_err(|status| status.message)?.into_iter().collect()
                    }
                }
            }
        };
        if entries.is_empty() && reference.must_exist {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
        }
        let objects = self.converter.views(&row, &entries).await.map_err(|status| status.message)?;
        Ok(objects.iter().map(|object| object.to_value()).collect())
    }
}
