//! A running revision, and the requests for it.

use super::instances::Instances;
use super::reads::{ReadError, Source};
use super::tracker::Tracker;
use crate::cache::Caches;
use crate::desired::Subject;
use crate::framework::ControllerPlugin;
use crate::inputs::{Item, PendingKey, join};
use crate::keys::Key;
use crate::read_view::MAX_ANSWER_BYTES;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object};
use orlop_queries::{Https, Outcome, Query};
use serde_json::json;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// What a decision starts with.
pub(super) struct Input {
    pub(super) key: Key,
    pub(super) now: i64,
    pub(super) seed: String,
    pub(super) pending: PendingKey,
    pub(super) item: Item,
    pub(super) subject: Option<Subject>,
}

#[derive(Clone)]
pub(super) struct Answer {
    pub(super) query: Query,
    pub(super) content: Content,
}

#[derive(Clone)]
pub(super) enum Content {
    /// They are shared with the cache, so a decision that waits holds no copy.
    Objects(Gvr, Vec<Arc<Object>>),
    /// The JSON of a result from outside the cluster, and its HTTP status if it has one.
    Result(Bytes, Option<u64>),
    Error(String),
}

impl From<Outcome> for Content {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Result(result) => Self::Result(result.to_string().into(), result["status"].as_u64()),
            Outcome::Error(message) | Outcome::Refused(message) => Self::Error(message),
        }
    }
}

impl Answer {
    /// The memory that it holds, approximately.
    pub(super) fn size(&self) -> usize {
        let content = match &self.content {
            Content::Objects(_, objects) => size_of_val(objects.as_slice()),
            Content::Result(json, _) => json.len(),
            Content::Error(message) => message.len(),
        };
        json!(self.query).to_string().len() + content
    }
}

/// Returns the request of a query that may change something outside the cluster.
pub(super) fn side_effect(query: &Query) -> Option<&Https> {
    match query {
        Query::Https(request) if !matches!(request.method.as_str(), "GET" | "HEAD") => Some(request),
        _ => None,
    }
}

pub(super) struct Revision {
    pub(super) plugin: Arc<dyn ControllerPlugin>,
    pub(super) instances: Instances,
    /// Cancelled when the revision is replaced, or its controller stops.
    pub(super) stopped: CancellationToken,
    sources: Vec<Source>,
}

impl Revision {
    pub(super) fn start(
        plugin: Arc<dyn ControllerPlugin>,
        caches: &Caches,
        tracker: &Arc<Tracker>,
        stopped: &CancellationToken,
    ) -> Arc<Self> {
        let reads = plugin.declaration().queries.reads.iter();
        Arc::new(Self {
            sources: reads.map(|read| Source::start(read, caches, tracker.clone())).collect(),
            instances: Instances::new(plugin.clone()),
            stopped: stopped.child_token(),
            plugin,
        })
    }

    pub(super) fn source(&self, gvr: &Gvr) -> Result<&Source, ReadError> {
        self.sources
            .iter()
            .find(|source| source.shared.gvr == *gvr)
            .ok_or_else(|| ReadError::Undeclared(gvr.clone()))
    }

    pub(super) fn max_answer_bytes(&self) -> usize {
        self.plugin.max_input_bytes().min(MAX_ANSWER_BYTES)
    }

    /// Returns the request for a run, or `None` if it exceeds `limit`.
    pub(super) fn request(&self, input: &Input, limit: usize) -> Option<Vec<u8>> {
        let mut json = format!(r#"{{"now":{},"seed":"{}","items":["#, input.now, input.seed).into_bytes();
        json.extend_from_slice(input.item.json.strip_suffix(b"}")?);
        if input.subject.as_ref().is_some_and(|subject| subject.is_finalizing) {
            json.extend_from_slice(br#","finalizing":true"#);
        }

        // A shadow may own fewer kinds than the active revision.
        let owned: Vec<Gvr> = self.plugin.declaration().owns.iter().map(|owned| owned.gvr()).collect();
        let children = input.subject.iter().flat_map(|subject| &subject.children);
        json.extend_from_slice(br#","children":["#);
        join(&mut json, children.filter(|it| owned.contains(&it.gvr)).map(|it| it.object.bytes()), limit)?;

        json.extend_from_slice(b"]}]}");
        (json.len() <= limit).then_some(json)
    }
}
