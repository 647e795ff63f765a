//! The resources that a server serves: the built-in types, and those of its CRDs.
//!
//! The watch cache sees each CRD in revision order, and publishes its resources here before any watcher sees it. Rows
//! are shared handles, so a request in progress keeps the row that it started with.

use arc_swap::ArcSwap;
use orlop_apimachinery::Gvr;
use orlop_registry::apiextensions::{self, Conversion, Custom};
use orlop_registry::{Resource, Row, built_in};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A digest of the CRD fields from which its rows are built.
type Basis = [u8; 32];

/// A server's resource table.
#[derive(Default)]
pub struct Resources {
    published: Mutex<BTreeMap<String, Definition>>,
    now: ArcSwap<Defined>,
}

/// The resources of one CRD.
#[derive(Clone, Default)]
pub struct Definition {
    basis: Basis,
    /// The served versions.
    rows: Arc<[Row]>,
    /// The storage version.
    pub storage: Option<Row>,
}

/// All current CRDs.
#[derive(Default)]
struct Defined {
    rows: Vec<Row>,
    by_resource: HashMap<Gvr, Row>,
    /// The rows of each kind. Several groups can have the same kind.
    by_kind: HashMap<String, Vec<Row>>,
    /// A digest of the rows, which is the same on every server.
    digest: String,
}

impl Resources {
    /// Builds the resources of a CRD. If the relevant fields are unchanged, it reuses the previous rows.
    pub fn read(&self, name: &str, definition: &Value) -> Definition {
        let basis = Sha256::digest(apiextensions::basis(definition)).into();
        if let Some(known) = self.published.lock().get(name).filter(|known| known.basis == basis) {
            return known.clone();
        }
        let rows = apiextensions::defined(definition).into_iter().map(|row| Row::Defined(Arc::new(row)));
        let rows: Vec<Row> = rows.collect();
        let is =
            |row: &Row, flag: fn(&Custom) -> bool| row.custom.as_ref().is_some_and(|custom| flag(custom));
        let storage = rows.iter().find(|row| is(row, |custom| custom.storage)).cloned();
        let served = rows.into_iter().filter(|row| is(row, |custom| custom.served));
        Definition { basis, rows: served.collect(), storage }
    }

    /// Replaces the served resources of a CRD.
    pub fn publish(&self, name: &str, definition: Definition) {
        let mut published = self.published.lock();
        if definition.storage.is_none() {
            published.remove(name);
        } else {
            published.insert(name.to_owned(), definition);
        }
        let mut next = Defined::default();
        let mut digest = Sha256::new();
        for (name, definition) in published.iter() {
            digest.update(name);
            digest.update(definition.basis);
            for row in definition.rows.iter() {
                if next.by_resource.insert(row.gvr.clone(), row.clone()).is_none() {
                    next.rows.push(row.clone());
                    next.by_kind.entry(row.kind.to_string()).or_default().push(row.clone());
                }
            }
        }
        next.digest = hex::encode_upper(digest.finalize());
        self.now.store(Arc::new(next));
    }

    /// The rows of a CRD, with the preferred version first.
    pub fn of(&self, definition: &str) -> Arc<[Row]> {
        self.published.lock().get(definition).map(|known| known.rows.clone()).unwrap_or_default()
    }

    /// The row of a CRD's storage version, whether or not it is served.
    pub fn stored(&self, definition: &str) -> Option<Row> {
        self.published.lock().get(definition)?.storage.clone()
    }

    /// Every served row, in discovery order.
    pub fn served(&self) -> Vec<Row> {
        let now = self.now.load();
        built_in().cloned().chain(now.rows.iter().cloned()).collect()
    }

    /// The row of a resource.
    pub fn find(&self, group: &str, version: &str, resource: &str) -> Option<Row> {
        if let Some(row) = orlop_registry::find(group, version, resource) {
            return Some(row.clone());
        }
        let now = self.now.load();
        if now.rows.is_empty() {
            return None;
        }
        let gvr = Gvr {
            group: group.to_owned().into(),
            version: version.to_owned().into(),
            resource: resource.to_owned().into(),
        };
        now.by_resource.get(&gvr).cloned()
    }

    /// A row of a kind, in any served version.
    pub fn find_kind(&self, group: &str, kind: &str) -> Option<Row> {
        let built_in = built_in().find(|row| row.kind == kind && row.gvr.group == group);
        let custom = || self.now.load().by_kind.get(kind)?.iter().find(|row| row.gvr.group == group).cloned();
        built_in.cloned().or_else(custom)
    }

    /// A digest that changes whenever the custom types do.
    pub fn digest(&self) -> String {
        self.now.load().digest.clone()
    }
}

/// The conversion webhook for objects of `row`, if there is one.
pub fn conversion_webhook(row: &Resource) -> Option<&Arc<Conversion>> {
    row.custom.as_ref().filter(|_| row.converts)?.conversion.as_ref()
}
