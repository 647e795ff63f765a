//! The record of the pods that were stopped at their time limit.
//!
//! A Job's status has no field for it, and tenants can write annotations. It is therefore stored in a condition's
//! `message`. That is a storage format, which other releases read and write: it must not be reworded.

const PODS: &str = "pods: ";
const INDEXES: &str = "; indexes: ";

/// The content of a Job's condition [`crate::TIME_LIMIT_EXCEEDED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOutPods<'a> {
    /// The number of pods.
    pub count: i64,
    /// Their indexes in the format of `status.completedIndexes`. Empty unless the Job is indexed.
    pub indexes: &'a str,
}

impl<'a> TimedOutPods<'a> {
    /// Returns `None` if the message is not such a record.
    #[must_use]
    pub fn decode(message: &'a str) -> Option<Self> {
        let fields = message.strip_prefix(PODS)?;
        let (count, indexes) = fields.split_once(INDEXES).unwrap_or((fields, ""));
        Some(Self { count: count.parse().ok()?, indexes })
    }

    /// Returns the condition's message.
    #[must_use]
    pub fn encode(self) -> String {
        match self {
            Self { count, indexes: "" } => format!("{PODS}{count}"),
            Self { count, indexes } => format!("{PODS}{count}{INDEXES}{indexes}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_released_versions() {
        for (message, count, indexes) in [("pods: 3", 3, ""), ("pods: 4; indexes: 0-2,7", 4, "0-2,7")] {
            let record = TimedOutPods { count, indexes };
            assert_eq!(TimedOutPods::decode(message), Some(record));
            assert_eq!(record.encode(), message);
        }
    }

    #[test]
    fn other_messages_are_not_records() {
        for message in ["", "3", "pods: many", "pods: 3; nodes: 2"] {
            assert_eq!(TimedOutPods::decode(message), None, "{message}");
        }
    }
}
