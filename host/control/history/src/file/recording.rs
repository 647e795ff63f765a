//! Merges the entries of a file into one history.

use super::{Entry, EntryKind, FileError, Header, scan};
use crate::history::{History, Millis, NodeRecord};
use crate::objects::ContextObject;
use orlop_batch::Span;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The contents of a history file.
#[derive(Debug, Default)]
pub struct Recording {
    /// The time of the first entry.
    pub from: Millis,
    /// The time of the last entry.
    pub until: Millis,
    /// The pods that had not ended at `from`, the nodes, and the last state of each other object.
    pub history: History,
    pub(super) gaps: Vec<Range<Millis>>,
    damaged_bytes: usize,
}

impl Recording {
    /// Reads a file, which may still be growing.
    ///
    /// # Errors
    /// [`FileError::Foreign`] if it is another kind of file.
    pub fn decode(bytes: &[u8]) -> Result<Self, FileError> {
        let (_, offset) = Header::decode(bytes)?;
        let mut merger: Option<Merger> = None;
        let scanned = scan(bytes, offset, |_, entry| {
            merger.get_or_insert_with(|| Merger::new(entry.until)).add(entry);
        })?;

        let Merger { mut recording, objects, .. } = merger.ok_or(FileError::Empty)?;
        recording.damaged_bytes = scanned.damaged_bytes;
        recording.history.objects = objects.into_values().collect();
        recording.history.pods.retain(|pod| pod.ended.is_none_or(|ended| ended > recording.from));
        Ok(recording)
    }

    /// Describes the recorded period and what is missing from it, in sentences.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let time = |at: Millis| jiff::Timestamp::from_second(at / 1000).unwrap_or_default();
        let length = |period: &Range<Millis>| period.end.abs_diff(period.start);
        let mut notes = vec![format!(
            "The recording covers {}, from {} to {}.",
            Span(length(&(self.from..self.until))),
            time(self.from),
            time(self.until)
        )];

        if let Some(longest) = self.gaps.iter().max_by_key(|gap| length(gap)) {
            notes.push(format!(
                "Gaps: {}, {} in total; the longest began at {}. Pods that were created and deleted within a gap are missing.",
                self.gaps.len(),
                Span(self.gaps.iter().map(length).sum()),
                time(longest.start)
            ));
        }
        if self.damaged_bytes > 0 {
            notes.push(format!(
                "{} bytes of the file are damaged, and their changes are missing.",
                self.damaged_bytes
            ));
        }
        notes
    }
}

#[derive(Default)]
struct Merger {
    recording: Recording,
    /// The UIDs of the pods that have not ended.
    pods: BTreeSet<String>,
    /// The names of the nodes that exist.
    nodes: BTreeSet<String>,
    objects: BTreeMap<[String; 4], ContextObject>,
}

impl Merger {
    fn new(from: Millis) -> Self {
        Self { recording: Recording { from, until: from, ..Recording::default() }, ..Self::default() }
    }

    fn add(&mut self, Entry { kind, until, mut history }: Entry) {
        let previous = self.recording.until;
        if kind == EntryKind::Start && until > previous {
            self.recording.gaps.push(previous..until);
        }
        if kind != EntryKind::Changes {
            self.end_missing(&mut history, previous);
        }

        for pod in &history.pods {
            match pod.ended {
                None => self.pods.insert(pod.uid.clone()),
                Some(_) => self.pods.remove(&pod.uid),
            };
        }
        for node in &history.nodes {
            match node.state {
                Some(_) => self.nodes.insert(node.name.clone()),
                None => self.nodes.remove(&node.name),
            };
        }
        for context in std::mem::take(&mut history.objects) {
            let key = match context.identity() {
                Ok(it) => [context.resource.as_str(), it.namespace, it.name, it.uid].map(str::to_owned),
                Err(error) => {
                    tracing::warn!(resource = context.resource, %error, "ignoring a damaged object in the history");
                    continue;
                }
            };
            self.objects.insert(key, context);
        }

        self.recording.history.append(history);
        self.recording.until = previous.max(until);
    }

    /// Ends the pods and nodes that a checkpoint lacks at the time when they were last seen. With any later time, they
    /// could overlap with their successors, and a replay would show waits that never happened.
    fn end_missing(&mut self, checkpoint: &mut History, last_seen: Millis) {
        let history = &mut self.recording.history;
        for pod in &mut checkpoint.pods {
            if self.pods.remove(&pod.uid) {
                pod.ended = pod.ended.map(|ended| ended.max(last_seen));
            }
        }
        for uid in std::mem::take(&mut self.pods) {
            if let Some(pod) = history.pod_mut(&uid) {
                pod.ended.get_or_insert(last_seen);
            }
        }

        for node in &checkpoint.nodes {
            self.nodes.remove(&node.name);
        }
        for name in std::mem::take(&mut self.nodes) {
            history.nodes.push(NodeRecord { name, at: last_seen, created: last_seen, state: None });
        }
    }
}
