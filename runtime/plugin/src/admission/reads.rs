//! `orlop:extensions/request-reads`: what a call of an admission plugin has read.

use crate::crash::cut;
use crate::instance::{Store, exported};
use orlop_reuse::{Path, Paths};
use parking_lot::Mutex;
use std::sync::Arc;
use wasmtime::component::{ComponentType, Instance, Lift, TypedFunc};

pub(super) const INTERFACE: &str = "orlop:extensions/request-reads@1.0.0";
const MAX_REASON_BYTES: usize = 256;
/// A plugin that reports more has read everything anyway.
const MAX_REPORTED: usize = 1024;

/// The parts of a request that a call has read, apart from those that always count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent field of the request")]
pub struct RequestReads {
    /// In `object`. The default reads only whether it exists.
    pub object: Paths,
    /// In `old-object`.
    pub old_object: Paths,
    /// Whether `name` was read.
    pub name: bool,
    /// Whether `namespace` was read.
    pub namespace: bool,
    /// Whether `dry-run` was read.
    pub dry_run: bool,
    /// Whether the user or the options were read.
    pub attributes: bool,
    /// Whether the call has read something that no other request has, such as `now`.
    pub is_unique: bool,
}

impl RequestReads {
    /// Parses the paths that a plugin reports.
    #[must_use]
    pub fn new(paths: &[Path]) -> Self {
        if paths.len() > MAX_REPORTED {
            return Self::everything();
        }

        let mut reads = Self::default();
        for path in paths {
            match path.split_first().map(|(root, keys)| (root.as_str(), keys)) {
                Some(("object", keys)) => reads.object.add(keys),
                Some(("oldObject", keys)) => reads.old_object.add(keys),
                Some(("name", _)) => reads.name = true,
                Some(("namespace", _)) => reads.namespace = true,
                Some(("dryRun", _)) => reads.dry_run = true,
                Some(("attributes", _)) => reads.attributes = true,
                Some(("now", _)) => reads.is_unique = true,
                _ => return Self::everything(),
            }
        }
        reads
    }

    fn everything() -> Self {
        let whole = Paths::everything();
        Self { object: whole.clone(), old_object: whole, is_unique: true, ..Self::default() }
    }

    /// Whether objects with only these parts have everything that `other` has read.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.object.covers(&other.object) && self.old_object.covers(&other.old_object)
    }
}

/// What a plugin reports about a call.
#[derive(Clone, Debug)]
pub enum Report {
    /// The call has not changed the plugin's state.
    Read(Arc<RequestReads>),
    /// The plugin may have state, for this reason.
    Stateful(String),
}

#[derive(ComponentType, Lift)]
#[component(variant)]
enum Reported {
    #[component(name = "paths")]
    Paths(Vec<Vec<String>>),
    #[component(name = "unchanged")]
    Unchanged,
    #[component(name = "stateful")]
    Stateful(String),
}

/// The export of one instance.
pub(super) struct Reporter {
    latest: TypedFunc<(), (Reported,)>,
    previous: Mutex<Arc<RequestReads>>,
}

impl Reporter {
    /// Returns `None` if the plugin does not export the interface.
    pub(super) fn new(store: &mut Store, instance: &Instance) -> wasmtime::Result<Option<Self>> {
        if instance.get_export_index(&mut *store, None, INTERFACE).is_none() {
            return Ok(None);
        }
        let latest = exported(store, instance, INTERFACE, "latest")?;
        Ok(Some(Self { latest, previous: Mutex::new(Arc::new(RequestReads::everything())) }))
    }

    pub(super) fn latest(&self, store: &mut Store) -> wasmtime::Result<Report> {
        let mut previous = self.previous.lock();
        match self.latest.call(store, ())?.0 {
            Reported::Paths(paths) => *previous = Arc::new(RequestReads::new(&paths)),
            Reported::Unchanged => {}
            Reported::Stateful(reason) => {
                return Ok(Report::Stateful(cut(&reason, MAX_REASON_BYTES).to_owned()));
            }
        }
        Ok(Report::Read(previous.clone()))
    }
}
