//! Charges a context that lists the objects of all namespaces to the namespaces that fill it.
//!
//! A plugin must receive the whole list, and fails for everybody once that is too large. So the write that would make
//! a namespace exceed its share is denied instead, whether or not the plugin checks that write.

use super::chain::{Link, NODES, is_namespace};
use super::failure::Role;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::Confinement;
use orlop_client::Delta;
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::PluginOptions;
use orlop_plugin::manifest::admission::ContextObject;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What each JSON value costs in addition to its text. Many small values are the most expensive input for a parser.
const VALUE_COST: usize = 16;
/// The minimum cost of each item that a policy may loop over. An interpreter takes much longer for that than for parsing.
const ITEM_COST: usize = 256;
/// A JSON object with more members is a map, such as labels, and the further members count as items.
const MAX_FIELDS: usize = 32;
/// The memory that a plugin needs to parse one byte.
const MEMORY_PER_BYTE: usize = 16;
/// The bytes that an interpreted language parses in a millisecond.
const BYTES_PER_MILLISECOND: usize = 4096;
/// A namespace always has this fraction of the capacity, whatever the others hold.
const MIN_SHARE_DIVISOR: usize = 128;
/// How long an admitted write counts if it never reaches the cache. Longer than a request can last.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(65);

/// A plugin's context with the objects of all namespaces.
pub(super) struct SharedList {
    pub(super) gvr: Gvr,
    plugin: String,
    /// The total cost that the plugin can handle.
    capacity: usize,
    /// See [`ContextObject::most`].
    max_items: Option<usize>,
    /// Other namespaces are not in the list.
    confinement: Confinement,
}

/// The growth that one write causes.
pub(super) struct Growth {
    key: Key,
    /// The cost of the new object, and how much of it is new.
    cost: usize,
    added: usize,
    dry_run: bool,
}

/// A namespace and a name.
type Key = (String, String);

/// The cost of one resource's objects, including writes that were admitted but are not cached yet.
#[derive(Default)]
pub(super) struct Usage {
    total: usize,
    by_namespace: HashMap<String, usize>,
    /// The added cost, and when it expires.
    reserved: HashMap<Key, (usize, Instant)>,
    expiries: VecDeque<(Instant, Key)>,
}

/// Whether every tenant can add to a context.
pub(super) const fn is_shared(context: &ContextObject) -> bool {
    context.cluster_scoped && context.object_name.is_none()
}

pub(super) fn cost(json: &[u8]) -> usize {
    let values = json.iter().filter(|byte| matches!(**byte, b'{' | b'[' | b',')).count();
    json.len() + VALUE_COST * values
}

/// Returns the cost of JSON in the answer to a query.
pub(super) fn query_cost(json: &[u8]) -> usize {
    cost(json).max(ITEM_COST * count_items(json))
}

/// Counts the items of all arrays and maps. An empty array counts as one.
fn count_items(json: &[u8]) -> usize {
    let mut items = 0;
    // For each open array or object, the number of further members that do not count.
    let mut free = Vec::new();
    let mut is_in_string = false;

    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' => free.push(MAX_FIELDS - 1),
            b'[' => {
                free.push(0);
                items += 1;
            }
            b'}' | b']' => _ = free.pop(),
            b',' => match free.last_mut() {
                Some(members) if *members > 0 => *members -= 1,
                _ => items += 1,
            },
            _ => {}
        }
    }
    items
}

/// Returns the total cost that a plugin with these limits can handle.
pub(super) fn capacity(options: &PluginOptions) -> usize {
    let milliseconds = usize::try_from(options.deadline.as_millis()).unwrap_or(usize::MAX);
    (options.limits.memory_bytes / MEMORY_PER_BYTE).min(milliseconds.saturating_mul(BYTES_PER_MILLISECOND))
}

/// Whether a write counts towards its namespace's share. Those that the cluster depends on do not.
pub(super) fn is_charged(request: &AdmissionRequest) -> bool {
    let user = &request.user;
    let is_system = user.in_group(NODES)
        || user.in_group("system:masters")
        || user.name.starts_with("system:kube-")
        || user.name.starts_with("system:serviceaccount:kube-system:");
    // A subresource without an old object, such as an eviction, stores nothing.
    let is_free_subresource = !request.subresource.is_empty() && (is_system || request.old_object.is_none());

    !request.namespace.is_empty()
        && !is_namespace(request)
        && !is_free_subresource
        && Role::of(request) == Role::Ordinary
}

impl SharedList {
    pub(super) fn new(gvr: Gvr, plugin: &str, capacity: usize) -> Self {
        Self {
            gvr,
            plugin: plugin.to_owned(),
            capacity,
            max_items: None,
            confinement: Confinement::default(),
        }
    }

    /// Returns the lists of a plugin's active revision. They divide its limits equally.
    pub(super) fn of_plugin(link: &Link) -> Vec<Self> {
        let declared = link.manifest().into_iter().flat_map(|manifest| &manifest.context);
        let shared: Vec<&ContextObject> = declared.filter(|context| is_shared(context)).collect();

        let capacity = capacity(&link.active.options);
        let lists = shared.iter().map(|context| Self {
            gvr: Gvr::from_api_version(&context.api_version, &context.resource),
            plugin: link.active.name().to_owned(),
            capacity: capacity / shared.len(),
            max_items: context.most,
            confinement: link.selection.confinement.clone(),
        });
        lists.collect()
    }

    /// Whether such a request can add to the list.
    pub(super) fn grows_by(&self, operation: Operation, gvr: &Gvr) -> bool {
        matches!(operation, Operation::Create | Operation::Update)
            && self.gvr.group == gvr.group
            && self.gvr.resource == gvr.resource
    }
}

impl Growth {
    /// Returns `None` if the request adds nothing, or is not charged because the cluster depends on it.
    pub(super) fn from_request(request: &AdmissionRequest) -> Option<Self> {
        let object = request.object.as_ref().filter(|_| is_charged(request))?;
        let new = cost(object.to_string().as_bytes());
        let old = request.old_object.as_ref().map_or(0, |old| cost(&old.bytes()));
        Self::from_costs(request, old, new)
    }

    /// Returns `None` if the request adds nothing.
    pub(super) fn from_costs(request: &AdmissionRequest, old: usize, new: usize) -> Option<Self> {
        let object = request.object.as_ref()?;
        let name =
            object["metadata"]["name"].as_str().filter(|name| !name.is_empty()).unwrap_or(&request.uid);

        (new > old).then(|| Self {
            key: (request.namespace.clone(), name.to_owned()),
            cost: new,
            added: new - old,
            dry_run: request.dry_run,
        })
    }
}

impl Usage {
    /// Records a change in the cache.
    pub(super) fn observe(&mut self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };
        let cost_of = |object: Option<&Arc<Object>>| object.map_or(0, |object| cost(&object.bytes()));

        self.record(
            object.namespace(),
            object.name(),
            cost_of(delta.old.as_ref()),
            cost_of(delta.new.as_ref()),
        );
    }

    /// Records the old and the new cost of a stored object.
    pub(super) fn record(&mut self, namespace: &str, name: &str, old: usize, new: usize) {
        self.release(&(namespace.to_owned(), name.to_owned()));
        self.change(namespace, old, new);
    }

    /// Reserves room for a write, or returns its denial.
    pub(super) fn charge(
        &mut self,
        list: &SharedList,
        growth: &Growth,
        now: Instant,
    ) -> Result<(), Box<Status>> {
        self.expire(now);
        let total = match list.confinement.namespaces() {
            None => self.total,
            Some(namespaces) if !namespaces.contains(&growth.key.0) => return Ok(()),
            Some(namespaces) => {
                namespaces.iter().filter_map(|namespace| self.by_namespace.get(namespace)).sum()
            }
        };

        // Only one of several concurrent writes to an object succeeds.
        let (namespace, name) = &growth.key;
        let reserved = self.reserved.get(&growth.key).map_or(0, |(added, _)| *added);
        let added = growth.added.saturating_sub(reserved);
        let own = self.by_namespace.get(namespace).copied().unwrap_or(0) + added;

        // The share shrinks as the list fills, so the largest namespaces are stopped first and room remains.
        let free = list.capacity.saturating_sub(total + added);
        let share = (free / 2).max(list.capacity / MIN_SHARE_DIVISOR);
        let fits_anyway =
            list.max_items.is_some_and(|items| growth.cost.saturating_mul(items) <= list.capacity);
        if own > share && !fits_anyway {
            let message = format!(
                "the admission plugin \"{}\" reads the {} of all namespaces, and namespace \"{namespace}\" would use \
                 {own} bytes of its share of {share}; delete some, or ask an administrator to raise the plugin's limits",
                list.plugin, list.gvr.resource
            );
            return Err(Box::new(Status::forbidden(&list.gvr, name, &message)));
        }

        if !growth.dry_run {
            let expiry = now + RESERVATION_TIMEOUT;
            self.change(namespace, 0, added);
            self.reserved.insert(growth.key.clone(), (reserved + added, expiry));
            self.expiries.push_back((expiry, growth.key.clone()));
        }
        Ok(())
    }

    fn expire(&mut self, now: Instant) {
        while let Some((_, key)) = self.expiries.pop_front_if(|(expiry, _)| *expiry <= now) {
            if self.reserved.get(&key).is_some_and(|(_, expiry)| *expiry <= now) {
                self.release(&key);
            }
        }
    }

    fn release(&mut self, key: &Key) {
        if let Some((added, _)) = self.reserved.remove(key) {
            self.change(&key.0, added, 0);
        }
    }

    fn change(&mut self, namespace: &str, removed: usize, added: usize) {
        self.total = (self.total + added).saturating_sub(removed);

        let own = self.by_namespace.entry(namespace.to_owned()).or_default();
        *own = (*own + added).saturating_sub(removed);
        if *own == 0 {
            self.by_namespace.remove(namespace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::create;
    use orlop_plugin_set::access::user_info;
    use orlop_types::resources::SERVICES;
    use serde_json::json;

    #[test]
    fn many_small_items_cost_more_than_their_text() {
        let labels: HashMap<_, _> = (0..MAX_FIELDS + 100).map(|i| (i.to_string(), "")).collect();
        let dense = json!({ "a": "\"[,\\", "labels": labels, "rules": vec![json!({}); 900] }).to_string();
        assert_eq!(query_cost(dense.as_bytes()), 1000 * ITEM_COST);

        let ordinary = json!({ "rules": [{ "host": "a,".repeat(100) }] }).to_string();
        assert_eq!(query_cost(ordinary.as_bytes()), cost(ordinary.as_bytes()));
    }

    #[test]
    fn a_write_counts_until_it_is_cached_or_has_expired() {
        let gvr = SERVICES.clone();
        let list = SharedList::new(gvr, "It", 3000);
        let growth =
            |name: &str| Growth { key: ("a".into(), name.into()), cost: 600, added: 600, dry_run: false };
        let mut usage = Usage::default();
        let now = Instant::now();

        usage.charge(&list, &growth("one"), now).unwrap();
        usage.charge(&list, &growth("one"), now).unwrap();
        usage.charge(&list, &growth("two"), now).unwrap_err();
        usage.charge(&list, &growth("two"), now + RESERVATION_TIMEOUT).unwrap();

        let object = Object::from_value(&json!({ "metadata": { "namespace": "a", "name": "two" } })).unwrap();
        let object = Arc::new(object);
        usage.observe(&Delta { old: None, new: Some(object.clone()) });
        assert_eq!(usage.total, cost(&object.bytes()));

        usage.observe(&Delta { old: Some(object), new: None });
        assert!(usage.total == 0 && usage.by_namespace.is_empty());
    }

    #[test]
    fn a_status_from_a_built_in_controller_is_not_charged() {
        let old = Arc::new(Object::from_value(&json!({ "metadata": { "name": "web" } })).unwrap());
        for (namespace, is_charged) in [("kube-system", false), ("shop", true)] {
            let user = user_info(&format!("system:serviceaccount:{namespace}:deployment-controller"));
            let request = AdmissionRequest {
                operation: Operation::Update,
                subresource: "status".into(),
                object: Some(json!({ "metadata": { "name": "web" }, "status": "x".repeat(500) })),
                old_object: Some(old.clone()),
                ..create("shop", user)
            };
            assert_eq!(Growth::from_request(&request).is_some(), is_charged, "{namespace}");
        }
    }
}
