//! Counts the volumes attached to each node. Counts are computed on demand and cached until an input changes.

use crate::node_volume_limits::csi_node::CsiNode;
use crate::node_volume_limits::volume::{Volume, inline, of_persistent_volume, placeholder};
use orlop_sdk::scheduler::volumes::{RequestedClaim, controller, requested_claims, storage_class};
use orlop_sdk::scheduler::{DictionaryDelta, Mirror, Node, ObjectChange, column, each_bit, set_bit};
use orlop_sdk::serde_json::{Value, from_str};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

const CLAIMS: u32 = 0;
const VOLUMES: u32 = 1;
const CLASSES: u32 = 2;
const NODES: u32 = 3;
const ATTACHMENTS: u32 = 4;

/// The volumes and PVCs that a pod requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodVolumes {
    pub(crate) claims: Vec<RequestedClaim>,
    inline: Vec<Volume>,
}

impl PodVolumes {
    /// Reads a pending pod, or an entry of the dictionary of placed pods.
    pub(crate) fn of(pod: &Value) -> Self {
        Self { claims: requested_claims(pod), inline: inline(pod) }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.inline.is_empty()
    }
}

/// A node's attachment limits and attached volumes.
#[derive(Debug, Default)]
pub(crate) struct Count {
    csi_node: CsiNode,
    /// The volumes of its pods. Not collected if the node has no limit.
    volumes: BTreeSet<Volume>,
    /// The volume count by driver, including VolumeAttachments.
    by_driver: BTreeMap<String, usize>,
}

/// An input of a count. A change to it invalidates the count.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Source {
    Claim(String, String),
    Volume(String),
    Node(String),
}

/// A VolumeAttachment.
#[derive(Debug)]
struct Attachment {
    node: String,
    attacher: String,
    volume: String,
}

/// The fields of a PersistentVolumeClaim that this plugin reads.
#[derive(Debug)]
pub(crate) struct Claim {
    /// The UID of its controller.
    pub(crate) controller: Option<Box<str>>,
    volume: String,
    class: Box<str>,
}

/// A PersistentVolume: how it is attached, if it is, and whether it is a CSI volume by itself.
#[derive(Debug)]
struct Persistent {
    volume: Option<Volume>,
    csi: bool,
}

/// The watched objects, the placed pods and the cached counts.
#[derive(Debug, Default)]
pub(crate) struct Attached {
    /// By namespace and name.
    claims: HashMap<String, HashMap<String, Claim>>,
    volumes: HashMap<String, Persistent>,
    /// Provisioners of storage classes.
    classes: HashMap<String, String>,
    csi_nodes: HashMap<String, CsiNode>,
    attachments: HashMap<String, Attachment>,
    /// Names of the attachments of a node.
    by_node: HashMap<String, BTreeSet<String>>,
    entries: Vec<PodVolumes>,
    /// By slot.
    counts: Vec<Option<Count>>,
    /// The slots that are known to have no limit. This is the common case, and needs no further checks.
    unlimited: Vec<u64>,
    slots_of: HashMap<Source, BTreeSet<usize>>,
}

impl Attached {
    /// Applies changes of the watched objects.
    pub(crate) fn apply(&mut self, full: bool, changes: Vec<ObjectChange>) {
        if full {
            let entries = std::mem::take(&mut self.entries);
            *self = Self { entries, ..Self::default() };
        }
        for ObjectChange { watch, namespace, name, object } in changes {
            let object = object.as_ref();
            match watch {
                CLAIMS => {
                    let claims = self.claims.entry(namespace.clone()).or_default();
                    put(claims, name.clone(), object.map(Claim::read));
                    if claims.is_empty() {
                        self.claims.remove(&namespace);
                    }
                    self.forget(&Source::Claim(namespace, name));
                }
                VOLUMES => {
                    put(&mut self.volumes, name.clone(), object.map(Persistent::read));
                    self.forget(&Source::Volume(name));
                }
                CLASSES => {
                    let provisioner = object.and_then(|o| o.get("provisioner")).and_then(Value::as_str);
                    put(&mut self.classes, name, provisioner.map(str::to_owned));
                    // StorageClasses rarely change.
                    self.forget_all();
                }
                NODES => {
                    put(&mut self.csi_nodes, name.clone(), object.map(CsiNode::read));
                    self.forget(&Source::Node(name));
                }
                ATTACHMENTS => self.put_attachment(&name, object),
                _ => {}
            }
        }
    }

    fn put_attachment(&mut self, name: &str, object: Option<&Value>) {
        if let Some(before) = self.attachments.remove(name) {
            if let Some(names) = self.by_node.get_mut(&before.node) {
                names.remove(name);
                if names.is_empty() {
                    self.by_node.remove(&before.node);
                }
            }
            self.forget(&Source::Node(before.node));
        }
        let text = |key: &str| {
            object
                .and_then(|o| o.pointer(key))
                .and_then(Value::as_str)
                .filter(|t| !t.is_empty())
                .map(str::to_owned)
        };
        let parts =
            (text("/spec/nodeName"), text("/spec/attacher"), text("/spec/source/persistentVolumeName"));
        let (Some(node), Some(attacher), Some(volume)) = parts else { return };
        self.by_node.entry(node.clone()).or_default().insert(name.to_owned());
        self.forget(&Source::Node(node.clone()));
        self.attachments.insert(name.to_owned(), Attachment { node, attacher, volume });
    }

    fn forget(&mut self, source: &Source) {
        for slot in self.slots_of.remove(source).unwrap_or_default() {
            self.forget_slot(slot);
        }
    }

    /// Invalidates the count of a slot whose pods changed.
    pub(crate) fn forget_slot(&mut self, slot: usize) {
        if let Some(count) = self.counts.get_mut(slot) {
            *count = None;
        }
        set_bit(&mut self.unlimited, slot, false);
    }

    /// Invalidates all counts.
    pub(crate) fn forget_all(&mut self) {
        self.counts.clear();
        self.unlimited.clear();
        self.slots_of.clear();
    }

    /// Decodes new entries of the dictionary of placed pods. If `full` is set, they replace all previous entries.
    pub(crate) fn extend(&mut self, full: bool, dictionaries: Vec<DictionaryDelta>) {
        if full {
            self.entries.clear();
        }
        for DictionaryDelta { first, entries, .. } in dictionaries {
            self.entries.truncate(first as usize);
            #[expect(clippy::expect_used, reason = "after the trap, the host isolates the pod")]
            let decode =
                |entry: &String| PodVolumes::of(&from_str(entry).expect("a placed pod is not valid JSON"));
            self.entries.extend(entries.iter().map(decode));
        }
    }

    /// Looks up a PVC.
    pub(crate) fn claim(&self, claim: &RequestedClaim) -> Option<&Claim> {
        self.claims.get(&claim.namespace)?.get(&claim.name)
    }

    fn volume_of(&self, requested: &RequestedClaim) -> Option<Volume> {
        let claim = self.claim(requested)?;
        if let Some(persistent) = self.volumes.get(&claim.volume) {
            return persistent.volume.clone();
        }
        // The PVC is unbound, or its PV does not exist.
        placeholder(self.classes.get(&*claim.class)?, &requested.namespace, &requested.name)
    }

    /// The volumes of a pod, each once.
    pub(crate) fn volumes(&self, asked: &PodVolumes) -> Vec<Volume> {
        let claimed = asked.claims.iter().filter_map(|claim| self.volume_of(claim));
        let mut volumes: Vec<Volume> = claimed.chain(asked.inline.iter().cloned()).collect();
        volumes.sort_unstable();
        volumes.dedup();
        volumes
    }

    fn entries_at(&self, mirror: &Mirror, slot: usize) -> impl Iterator<Item = &PodVolumes> {
        let numbers = mirror.list(column::PODS, slot).to_vec();
        numbers.into_iter().filter_map(|n| self.entries.get(usize::try_from(n).ok()?))
    }

    /// Counts a node's volumes.
    pub(crate) fn count(&self, mirror: &Mirror, slot: usize) -> Count {
        let node = Node::new(mirror, slot).name();
        let csi_node = self.csi_nodes.get(node).cloned().unwrap_or_default();
        let mut count = Count { csi_node, ..Count::default() };
        if count.csi_node.limits.is_empty() {
            return count;
        }
        for asked in self.entries_at(mirror, slot) {
            count.volumes.extend(self.volumes(asked).into_iter().filter(|v| count.csi_node.attaches(v)));
        }
        for volume in &count.volumes {
            *count.by_driver.entry(volume.driver.clone()).or_default() += 1;
        }
        let mut seen = HashSet::new();
        for attachment in self.attachments_at(node) {
            let persistent = self.volumes.get(&attachment.volume).filter(|p| p.csi);
            let Some(volume) = persistent.and_then(|p| p.volume.as_ref()) else { continue };
            let same = |v: &Volume| v.driver == attachment.attacher && v.handle == volume.handle;
            if seen.insert((&attachment.attacher, &volume.handle)) && !count.volumes.iter().any(same) {
                *count.by_driver.entry(attachment.attacher.clone()).or_default() += 1;
            }
        }
        count
    }

    fn attachments_at(&self, node: &str) -> impl Iterator<Item = &Attachment> {
        self.by_node.get(node).into_iter().flatten().filter_map(|name| self.attachments.get(name))
    }

    /// Returns the slots of the nodes that can also attach these volumes.
    pub(crate) fn with_capacity(&mut self, mirror: &Mirror, new: &[Volume]) -> Vec<u64> {
        let mut mask = mirror.live().to_vec();
        self.unlimited.resize(mask.len(), 0);
        let limited: Vec<u64> = mask.iter().zip(&self.unlimited).map(|(live, free)| live & !free).collect();
        each_bit(&limited, |slot| set_bit(&mut mask, slot, self.counted(mirror, slot).has_capacity(new)));
        mask
    }

    /// Like [`Self::count`], but cached.
    pub(crate) fn counted(&mut self, mirror: &Mirror, slot: usize) -> &Count {
        if self.counts.len() <= slot {
            self.counts.resize_with(mirror.slots().max(slot + 1), || None);
        }
        if self.counts.get(slot).is_some_and(Option::is_none) {
            let count = self.count(mirror, slot);
            let node = Node::new(mirror, slot).name();
            let mut sources = HashSet::new();
            if !count.csi_node.limits.is_empty() {
                for claim in self.entries_at(mirror, slot).flat_map(|asked| &asked.claims) {
                    let volume = self.claim(claim).map(|c| Source::Volume(c.volume.clone()));
                    sources.extend(volume);
                    sources.insert(Source::Claim(claim.namespace.clone(), claim.name.clone()));
                }
                let attached = self.attachments_at(node);
                sources.extend(attached.map(|attachment| Source::Volume(attachment.volume.clone())));
            }
            sources.insert(Source::Node(node.to_owned()));
            for source in sources {
                self.slots_of.entry(source).or_default().insert(slot);
            }
            self.unlimited.resize(mirror.live().len(), 0);
            set_bit(&mut self.unlimited, slot, count.csi_node.limits.is_empty());
            if let Some(cell) = self.counts.get_mut(slot) {
                *cell = Some(count);
            }
        }
        const NONE: &Count = &Count {
            csi_node: CsiNode { limits: Vec::new(), migrated: String::new() },
            volumes: BTreeSet::new(),
            by_driver: BTreeMap::new(),
        };
        self.counts.get(slot).and_then(Option::as_ref).unwrap_or(NONE)
    }
}

impl Claim {
    fn read(object: &Value) -> Self {
        Self {
            controller: controller(object).map(Into::into),
            volume: object.pointer("/spec/volumeName").and_then(Value::as_str).unwrap_or("").to_owned(),
            class: storage_class(object).into(),
        }
    }
}

impl Persistent {
    fn read(object: &Value) -> Self {
        let csi = object.pointer("/spec/csi").is_some_and(Value::is_object);
        Self { volume: of_persistent_volume(object), csi }
    }
}

impl Count {
    /// Whether the new volumes may be attached too.
    pub(crate) fn has_capacity(&self, new: &[Volume]) -> bool {
        self.csi_node.limits.iter().all(|(driver, limit)| {
            let adds =
                |v: &&Volume| v.driver == **driver && self.csi_node.attaches(v) && !self.volumes.contains(*v);
            let added = new.iter().filter(adds).count();
            let attached = self.by_driver.get(&**driver).copied().unwrap_or(0);
            added == 0 || attached + added <= *limit
        })
    }
}

fn put<V>(map: &mut HashMap<String, V>, key: String, value: Option<V>) {
    match value {
        Some(value) => _ = map.insert(key, value),
        None => _ = map.remove(&key),
    }
}
