//! The types that one server serves: those that are built in, and those of its CustomResourceDefinitions.
//!
//! The watch cache sees a definition, in revision order, and publishes its rows here before anybody hears of it. Rows are
//! shared handles: what is under way keeps the row with which it began.

use arc_swap::ArcSwap;
use orlop_apimachinery::Gvr;
use orlop_registry::apiextensions::{self, Conversion, Custom};
use orlop_registry::{Resource, Row, built_in};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Of what a definition's rows are made.
type Basis = [u8; 32];

/// The table of a server.
#[derive(Default)]
pub struct Resources {
    published: Mutex<BTreeMap<String, Definition>>,
    now: ArcSwap<Defined>,
}

/// What a definition brought.
#[derive(Clone, Default)]
pub struct Definition {
    basis: Basis,
    /// Those that clients may use.
    rows: Arc<[Row]>,
    /// The one in whose form objects are stored.
    pub storage: Option<Row>,
}

/// All that is defined at the moment.
#[derive(Default)]
struct Defined {
    rows: Vec<Row>,
    by_resource: HashMap<Gvr, Row>,
    /// Differs where the rows do, on whatever server.
    digest: String,
}

impl Resources {
    /// What a definition brings: the very rows that it brought before, where it says the same.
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

    /// Serves what a definition brings, and no longer what it brought before.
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
                }
            }
        }
        next.digest = hex::encode_upper(digest.finalize());
        self.now.store(Arc::new(next));
    }

    /// The rows that a definition brought, the preferred version first.
    pub fn of(&self, definition: &str) -> Arc<[Row]> {
        self.published.lock().get(definition).map(|known| known.rows.clone()).unwrap_or_default()
    }

    /// The row in whose form the objects of a definition are stored, whoever is served it.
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

    /// Differs where the defined types do.
    pub fn digest(&self) -> String {
        self.now.load().digest.clone()
    }
}

/// The webhook that makes objects of `row`, if one does.
pub fn conversion_webhook(row: &Resource) -> Option<&Arc<Conversion>> {
    row.custom.as_ref().filter(|_| row.converts)?.conversion.as_ref()
}
