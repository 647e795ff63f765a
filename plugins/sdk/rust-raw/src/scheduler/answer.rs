//! The results that a plugin returns for pods and nodes.

use super::pack;

/// The reason for rejecting one node, or all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reason {
    /// The text that the user sees after the node count.
    pub text: String,
    /// Whether preemption cannot make the pod fit.
    pub unresolvable: bool,
}

impl Reason {
    /// Creates a reason that preemption might resolve.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), unresolvable: false }
    }

    /// Creates a reason that preemption cannot resolve.
    pub fn unresolvable(text: impl Into<String>) -> Self {
        Self { text: text.into(), unresolvable: true }
    }
}

/// The result of `prepare`. With the default value, the host calls every declared hook.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prepared {
    /// Skips `filter`: every node passes.
    pub skip_filter: bool,
    /// Skips scoring: every node scores 0.
    pub skip_score: bool,
    /// Both skips apply only until [`Synced::stale`](super::Synced::stale) names the class. The host then prepares the
    /// class again.
    pub until_stale: bool,
    /// Skips the hooks from `reserve` to `post_bind` for pods of this class.
    pub skip_placing: bool,
    /// The result depends on watched objects, so the host calls `prepare` again when they change.
    pub reads_objects: bool,
    /// Rejects every node, regardless of its state.
    pub rejected: Option<Reason>,
}

impl Prepared {
    /// Skips the plugin for these pods.
    #[must_use]
    pub fn skip() -> Self {
        Self { skip_filter: true, skip_score: true, skip_placing: true, ..Self::default() }
    }

    /// Rejects every node, regardless of its state.
    #[must_use]
    pub fn reject(reason: Reason) -> Self {
        Self { rejected: Some(reason), ..Self::default() }
    }

    /// Encodes the flags as the WIT defines them.
    #[must_use]
    pub fn flags(&self) -> u32 {
        let rejected = self.rejected.as_ref();
        [
            self.skip_filter,
            self.skip_score,
            rejected.is_some(),
            rejected.is_some_and(|r| r.unresolvable),
            self.reads_objects,
            self.skip_placing,
            self.until_stale,
        ]
        .iter()
        .zip(0..)
        .fold(0, |flags, (set, bit)| flags | u32::from(*set) << bit)
    }
}

/// Collects the rejection reasons of several rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The distinct reasons.
    pub reasons: Vec<Reason>,
    /// The start of each row in `refs`, followed by the end of the last row.
    pub offsets: Vec<u32>,
    /// Indexes into `reasons`.
    pub refs: Vec<u32>,
}

impl Default for Explanation {
    fn default() -> Self {
        Self { reasons: Vec::new(), offsets: vec![0], refs: Vec::new() }
    }
}

impl Explanation {
    /// Adds a reason to the current row.
    pub fn because(&mut self, reason: Reason) {
        let at = self.reasons.iter().position(|r| *r == reason).unwrap_or_else(|| {
            self.reasons.push(reason);
            self.reasons.len() - 1
        });
        self.refs.push(u32::try_from(at).unwrap_or(0));
    }

    /// Ends the current row.
    pub fn end_row(&mut self) {
        self.offsets.push(u32::try_from(self.refs.len()).unwrap_or(u32::MAX));
    }
}

/// The rows that a call covers: either a list of slots, or all slots.
#[derive(Clone, Copy, Debug)]
pub enum Asked<'a> {
    /// All slots from 0 up to this count.
    All(usize),
    /// These slots.
    Rows(&'a [u32]),
}

impl<'a> Asked<'a> {
    /// Interprets the host's argument, in which an empty list means all slots.
    #[must_use]
    pub const fn new(rows: &'a [u32], slots: usize) -> Self {
        if rows.is_empty() { Self::All(slots) } else { Self::Rows(rows) }
    }

    /// Returns the number of results that the host expects.
    #[must_use]
    pub const fn len(&self) -> usize {
        match self {
            Self::All(slots) => *slots,
            Self::Rows(rows) => rows.len(),
        }
    }

    /// Whether the host expects no results.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Computes one value per row.
    pub fn map<T>(&self, mut f: impl FnMut(usize) -> T) -> Vec<T> {
        match self {
            Self::All(slots) => {
                let mut answers = Vec::with_capacity(*slots);
                let mut at = 0;
                // Unrolled eight times, because every loop iteration includes a deadline check.
                while at + 8 <= *slots {
                    answers.extend(std::array::from_fn::<T, 8, _>(|i| f(at + i)));
                    at += 8;
                }
                answers.extend((at..*slots).map(f));
                answers
            }
            Self::Rows(rows) => rows.iter().map(|slot| f(*slot as usize)).collect(),
        }
    }

    /// Computes one bit per row.
    pub fn mask(&self, mut f: impl FnMut(usize) -> bool) -> Vec<u64> {
        match self {
            Self::All(slots) => pack(*slots, f),
            Self::Rows(rows) => pack(rows.len(), |i| rows.get(i).is_some_and(|slot| f(*slot as usize))),
        }
    }
}
