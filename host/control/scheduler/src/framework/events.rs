//! The cluster events that plugins can subscribe to.

/// Kinds of cluster events that may make a pod schedulable, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventSet(pub u32);

impl EventSet {
    /// No event.
    pub const NONE: Self = Self(0);
    /// A node appeared.
    pub const NODE_ADD: Self = Self(1);
    /// A node's allocatable resources changed.
    pub const NODE_ALLOCATABLE: Self = Self(1 << 1);
    /// A node's labels changed.
    pub const NODE_LABELS: Self = Self(1 << 2);
    /// A node's taints or `spec.unschedulable` changed.
    pub const NODE_TAINTS: Self = Self(1 << 3);
    /// A node's images changed.
    pub const NODE_IMAGES: Self = Self(1 << 4);
    /// A placed pod was deleted, terminated or reduced its requests.
    pub const POD_DELETE: Self = Self(1 << 5);
    /// The waiting pod itself changed.
    pub const POD_UPDATE: Self = Self(1 << 6);
    /// The set of plugins or their configuration changed.
    pub const PROFILE: Self = Self(1 << 7);
    /// A pod was placed, or a field that plugins read changed on a placed pod.
    pub const POD_ADD: Self = Self(1 << 8);
    /// A watched object changed.
    pub const OBJECTS: Self = Self(1 << 9);
    /// The features that a node declares changed.
    pub const NODE_FEATURES: Self = Self(1 << 10);
    /// A node was deleted.
    pub const NODE_DELETE: Self = Self(1 << 11);
    /// Set with [`Self::POD_DELETE`] if a real pod left rather than a nomination, so preemption on its node may now
    /// succeed. Manifests have no name for it.
    pub const POD_LEFT: Self = Self(1 << 12);
    /// A node's measured usage changed.
    pub const NODE_USAGE: Self = Self(1 << 13);
    /// Results that depend on the clock have expired. It concerns every waiting pod, so manifests have no name for it.
    pub const CLOCK: Self = Self(1 << 20);
    /// Every event.
    pub const ALL: Self = Self(u32::MAX);

    /// Returns the union.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the intersection.
    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the difference.
    pub(crate) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether the sets share an event.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn by_name(name: &str) -> Option<Self> {
        Some(match name {
            "node/add" => Self::NODE_ADD,
            "node/update-allocatable" => Self::NODE_ALLOCATABLE,
            "node/update-labels" => Self::NODE_LABELS,
            "node/update-taints" => Self::NODE_TAINTS,
            "node/update-images" => Self::NODE_IMAGES,
            "node/update-declared-features" => Self::NODE_FEATURES,
            "node/update-usage" => Self::NODE_USAGE,
            "node/delete" => Self::NODE_DELETE,
            "pod/add" => Self::POD_ADD,
            "pod/delete" => Self::POD_DELETE,
            "objects" => Self::OBJECTS,
            "pod/update" => Self::POD_UPDATE,
            _ => return None,
        })
    }
}
