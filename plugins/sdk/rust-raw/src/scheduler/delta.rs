//! Updates of the node table from the host, and the plugin's response to them.

/// New entries of a dictionary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DictionaryDelta {
    /// The dictionary's number.
    pub dictionary: u32,
    /// The index of the first new entry.
    pub first: u32,
    /// The entries.
    pub entries: Vec<String>,
}

/// The cells of a list column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListCells {
    /// The start of each row in `values`, followed by the end of the last row.
    pub offsets: Vec<u32>,
    /// All cells, concatenated.
    pub values: Vec<u64>,
}

/// A set of changes to the node table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// Whether to discard all previous state first.
    pub full: bool,
    /// The new number of slots.
    pub slots: u32,
    /// Changed slots, ascending.
    pub rows: Vec<u32>,
    /// Bit `i` is set if `rows[i]` holds a node.
    pub live: Vec<u64>,
    /// New dictionary entries.
    pub dictionaries: Vec<DictionaryDelta>,
    /// The `s64` columns by column number, with one value per row.
    pub s64_columns: Vec<(u32, Vec<i64>)>,
    /// The `u32` columns by column number, with one value per row.
    pub u32_columns: Vec<(u32, Vec<u32>)>,
    /// The list columns by column number.
    pub list_columns: Vec<(u32, ListCells)>,
}

impl Delta {
    /// Removes and returns the new entries of one dictionary. Plugins that decode the entries themselves use this so
    /// that the mirror does not keep a second copy.
    pub fn take_dictionary(&mut self, dictionary: u32) -> Vec<DictionaryDelta> {
        self.dictionaries.extract_if(.., |d| d.dictionary == dictionary).collect()
    }
}

/// The classes whose result may have changed for any row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stale {
    /// No class.
    #[default]
    Nothing,
    /// The listed classes.
    Classes(Vec<u32>),
    /// All classes.
    Everything,
}

impl Stale {
    /// Encodes the value as the WIT defines it: the single entry 0 means all classes.
    #[must_use]
    pub fn into_wire(self) -> Vec<u32> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Classes(classes) => classes,
            Self::Everything => vec![0],
        }
    }
}

impl From<Vec<u32>> for Stale {
    fn from(classes: Vec<u32>) -> Self {
        if classes.is_empty() { Self::Nothing } else { Self::Classes(classes) }
    }
}

/// The result of `sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synced {
    /// [`Mirror::checksum`](super::Mirror::checksum), or 0.
    pub checksum: u64,
    /// The classes whose results may have changed for rows outside the delta.
    pub stale: Stale,
}

impl Synced {
    /// Reports that only the rows in the delta may have new results.
    #[must_use]
    pub const fn rows(checksum: u64) -> Self {
        Self { checksum, stale: Stale::Nothing }
    }
}
