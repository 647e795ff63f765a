//! Sorts pods into classes: two pods are in the same class if no plugin of the profile can tell them apart.

use super::chain::PluginChain;
use super::classes::MAX_CLASSES;
use super::gates::Blocked;
use super::left_out::namespace_of;
use super::loaded::Loaded;
use super::pod_name::POD_NAME;
use crate::pod::relations::Relations;
use crate::projection::Projection;
use crate::queue::SortKey;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

/// Every class definition that a pod holds.
pub struct Definitions {
    /// All fields that any plugin reads.
    projection: Projection,
    /// Whether `projection` has grown since pods were defined.
    is_outdated: bool,
    by_key: HashMap<Arc<[u8]>, Weak<ClassDef>>,
}

impl Definitions {
    pub(super) fn new(plugins: &[Loaded]) -> Self {
        Self { projection: projection_of(plugins), is_outdated: false, by_key: HashMap::new() }
    }

    /// Returns the class definition of a pod. Pods are in the same class if the pointers are equal.
    #[must_use]
    pub fn define(&mut self, pod: &Value) -> Arc<ClassDef> {
        let key = self.projection.text(pod);
        if let Some(known) = self.by_key.get(&*key).and_then(Weak::upgrade) {
            return known;
        }
        if self.by_key.len() >= 2 * MAX_CLASSES && self.by_key.len().is_power_of_two() {
            self.by_key.retain(|_, def| def.strong_count() > 0);
        }
        let key: Arc<[u8]> = key.into();
        let pod = Arc::new(self.projection.apply(pod));
        let def = Arc::new(ClassDef { key: key.clone(), pod, known: Known::default() });
        self.by_key.insert(key, Arc::downgrade(&def));
        def
    }

    /// Whether the last evaluation may have failed only because the class lacks a field.
    pub(crate) const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Must be called after a plugin has begun to read the pod's name.
    pub(super) fn add_pod_name(&mut self, plugins: &[Loaded]) {
        if !self.projection.touches(POD_NAME) {
            self.projection = projection_of(plugins);
            self.is_outdated = true;
        }
    }

    /// Forgets all definitions, so that each pod gets a new one.
    pub(super) fn clear(&mut self) {
        self.is_outdated = false;
        self.by_key.clear();
    }

    /// Forgets the gates and the sort keys. Pods that are in the queue keep their position.
    pub(super) fn forget_results(&self) {
        for definition in self.by_key.values().filter_map(Weak::upgrade) {
            *definition.known.gate.lock() = None;
            *definition.known.sort.lock() = None;
        }
    }
}

/// Returns the pod fields that tell classes apart.
fn projection_of(plugins: &[Loaded]) -> Projection {
    let fields = plugins.iter().flat_map(|p| p.descriptor.pod_fields.iter().map(String::as_str));
    // An isolated object holds back only the pods of its namespace, and a plugin is left out only for one.
    let needs_namespace = plugins.iter().any(|p| !p.descriptor.watches.is_empty() || p.is_add_on());
    Projection::new(fields.chain(needs_namespace.then_some("metadata.namespace")))
}

/// The definition of a class. All pods of the class share it, whether or not the class is open.
#[derive(Debug)]
pub struct ClassDef {
    /// The projection as text.
    pub(crate) key: Arc<[u8]>,
    /// The projection.
    pub(crate) pod: Arc<Value>,
    /// Cached plugin results that do not depend on nodes.
    pub(crate) known: Known,
}

impl ClassDef {
    /// The fields that any plugin of the profile reads.
    #[must_use]
    pub fn pod(&self) -> &Value {
        &self.pod
    }

    /// Returns a copy without the results that are cached by plugin position.
    pub(crate) fn without_cached_results(&self) -> Arc<Self> {
        let (key, pod) = (self.key.clone(), self.pod.clone());
        Arc::new(Self { key, pod, known: Known::default() })
    }

    /// Returns the pod's terms about other pods, which are read once.
    pub(crate) fn relations(&self) -> &Relations {
        self.known.relations.get_or_init(|| {
            // The terms only prune a search, and the filters still decide.
            Box::new(Relations::of(&self.pod).unwrap_or_else(|error| {
                tracing::warn!(namespace = namespace_of(&self.pod), %error, "cannot read the affinity of a pod");
                Relations::default()
            }))
        })
    }

    /// Returns one plugin's projection of the pod, which is computed once.
    pub(crate) fn fields_for(&self, plugins: &PluginChain, plugin: usize) -> Arc<[u8]> {
        let Some(loaded) = plugins.loaded.get(plugin) else { return Arc::default() };

        let mut fields = self.known.fields.lock();
        if fields.len() < plugins.loaded.len() {
            fields.resize(plugins.loaded.len(), None);
        }
        fields[plugin].get_or_insert_with(|| loaded.projection.text(&self.pod).into()).clone()
    }
}

/// Cached plugin results for a class definition, which live as long as the definition.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// Each plugin's projection of the pod.
    fields: Mutex<Vec<Option<Arc<[u8]>>>>,
    pub(super) gate: Mutex<Option<Option<Arc<Blocked>>>>,
    /// The failures of the plugins that were left out at the gate, by position.
    pub(super) left_out_gates: Mutex<BTreeMap<usize, String>>,
    pub(super) sort: Mutex<Option<SortKey>>,
    /// Whether the caller of the engine found an attempt to schedule such a pod slow.
    pub(crate) is_slow: AtomicBool,
    relations: OnceLock<Box<Relations>>,
}
