//! The types that keep a plugin's mirror of the nodes and watched objects up to date.

use std::sync::Arc;

/// A column of numbers; `values` has one entry per row of the delta.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Column<T> {
    /// Number on the wire.
    pub column: u32,
    /// One per row.
    pub values: Vec<T>,
}

/// A column of lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListColumn {
    /// Number on the wire.
    pub column: u32,
    /// One more than there are rows.
    pub offsets: Vec<u32>,
    /// The cells, one after the other.
    pub values: Vec<u64>,
}

/// New entries of a dictionary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DictionaryDelta {
    /// Number on the wire.
    pub dictionary: u32,
    /// Number of the first entry.
    pub first: u32,
    /// The entries.
    pub entries: Vec<String>,
}

/// The changes since the plugin's last sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// Whether the plugin must discard its mirror first.
    pub full: bool,
    /// Number of slots from now on.
    pub slots: u32,
    /// Changed slots, strictly ascending.
    pub rows: Vec<u32>,
    /// Bit i: `rows[i]` holds a node.
    pub live: Vec<u64>,
    /// New entries.
    pub dictionaries: Vec<DictionaryDelta>,
    /// Columns of s64.
    pub s64_columns: Vec<Column<i64>>,
    /// Columns of u32.
    pub u32_columns: Vec<Column<u32>>,
    /// Columns of lists.
    pub list_columns: Vec<ListColumn>,
}

/// The results that may have changed although the rows have not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stale {
    /// No class.
    #[default]
    Nothing,
    /// These classes.
    Classes(Vec<u32>),
    /// These rows of all classes. Only the host's cache reports them.
    Rows(Vec<u32>),
    /// All classes.
    Everything,
}

impl Stale {
    /// Converts from the wire format, in which 0 means all classes.
    #[must_use]
    pub fn from_wire(classes: Vec<u32>) -> Self {
        if classes.is_empty() {
            Self::Nothing
        } else if classes.contains(&0) {
            Self::Everything
        } else {
            Self::Classes(classes)
        }
    }

    /// Whether a class is among them.
    #[must_use]
    pub fn names(&self, class: u32) -> bool {
        match self {
            Self::Nothing => false,
            Self::Classes(classes) => classes.contains(&class),
            Self::Rows(_) | Self::Everything => true,
        }
    }
}

/// The result of `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synced {
    /// The checksum of the mirror, or 0 if the plugin keeps none.
    pub checksum: u64,
    /// The classes whose results may have changed for rows outside the delta.
    pub stale: Stale,
}

/// A watched object that was added, updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectChange {
    /// Position in [`super::Descriptor::watches`].
    pub watch: u32,
    /// `metadata.namespace`
    pub namespace: Arc<str>,
    /// `metadata.name`
    pub name: Arc<str>,
    /// JSON with the declared fields, or empty if the object was deleted.
    pub object: Arc<[u8]>,
}
