//! Explains pod placement: a log of recent decisions, and queries against the current cluster.
//!
//! A decision stores only a few nodes and the log a fixed number of pods, so neither time nor memory grows with the
//! cluster. Nothing is recorded until [`Decisions::keep`] is called.

pub use orlop_responses::scheduling::{
    AttemptFailure, Diagnosis, ExtensionPoint, Nomination, ReasonCount, RejectedNode, Rejection,
    SchedulingState, Shortage, Wait,
};

pub(crate) use crate::class::truncated;
use crate::pod::Uid;
use orlop_responses::decisions::{
    NodeVerdicts, RecordedDecision, Refusal, Verdict, VerdictColumn, VerdictRow,
};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The maximum number of pods in the log. The oldest is evicted first.
pub const MAX_PODS: usize = 20_000;
/// The maximum number of decisions per pod.
const MAX_PER_POD: usize = 3;
/// The minimum interval between two queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum interval after a slow query.
const MAX_QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// The bit in a score cell that means that the plugin rejects the node.
pub(crate) const REJECTS: u8 = 0x80;

/// The names of a profile's plugins by position; `None` for those that neither filter nor score.
pub(crate) type PluginNames = Arc<[Option<Box<str>>]>;

/// A plugin that took part in a decision.
#[derive(Debug)]
pub(crate) struct PluginColumn {
    /// Its position in the profile.
    pub(crate) plugin: usize,
    /// The number of nodes that it rejects, or `None` if it does not filter.
    pub(crate) rejects: Option<u32>,
    /// 0 if it does not score.
    pub(crate) weight: i64,
}

/// The filter and score results of a profile's plugins for some nodes.
#[derive(Debug, Default)]
pub struct Verdicts {
    pub(crate) judges: PluginNames,
    pub(crate) nodes: u32,
    pub(crate) feasible: u32,
    pub(crate) is_sampled: bool,
    /// The plugin that rejects the pod on every node, and its reason.
    pub(crate) refusal: Option<(usize, String)>,
    pub(crate) plugin_columns: Vec<PluginColumn>,
    /// The nodes, with their total score if they fit.
    pub(crate) rows: Vec<(Arc<str>, Option<i64>)>,
    /// The score and the [`REJECTS`] bit for each node and plugin.
    pub(crate) cells: Vec<u8>,
    /// The plugins' reasons, by position in `cells`. Only query results have them.
    pub(crate) reasons: Vec<(usize, String)>,
    /// The number of nodes that match the query.
    pub(crate) matching: Option<usize>,
}

impl Verdicts {
    /// Expands the results into the form that clients receive.
    #[must_use]
    pub fn to_response(&self) -> NodeVerdicts {
        let name = |plugin: usize| self.judges.get(plugin).and_then(Option::as_deref).map(str::to_owned);
        let column = |it: &PluginColumn| VerdictColumn {
            name: name(it.plugin),
            rejects: it.rejects,
            weight: it.weight,
        };
        let is_silent = |plugin: &usize| self.plugin_columns.iter().all(|column| column.plugin != *plugin);

        NodeVerdicts {
            nodes: self.nodes,
            feasible: self.feasible,
            sampled: self.is_sampled,
            matching: self.matching,
            refusal: self.refusal.clone().map(|(plugin, reason)| Refusal { plugin: name(plugin), reason }),
            plugins: self.plugin_columns.iter().map(column).collect(),
            silent: (0..self.judges.len()).filter(is_silent).filter_map(name).collect(),
            rows: self
                .rows
                .iter()
                .enumerate()
                .map(|(at, (node, total))| self.row(at, node, *total))
                .collect(),
        }
    }

    fn row(&self, row: usize, node: &str, total: Option<i64>) -> VerdictRow {
        let verdict = |(column, at): (&PluginColumn, usize)| {
            let cell = self.cells.get(at).copied().unwrap_or(0);
            Verdict {
                passes: column.rejects.map(|_| cell & REJECTS == 0),
                score: (column.weight != 0 && total.is_some()).then_some(cell & !REJECTS),
                reason: self.reasons.iter().find(|(of, _)| *of == at).map(|(_, text)| text.clone()),
            }
        };

        let cells = self.plugin_columns.iter().zip(row * self.plugin_columns.len()..).map(verdict).collect();
        VerdictRow { node: node.to_owned(), total, cells }
    }
}

/// One attempt to place a pod.
#[derive(Debug)]
pub(crate) struct Decision {
    /// Distinguishes it from the decisions of other masters.
    pub(crate) id: u64,
    pub(crate) at: Instant,
    pub(crate) profile: Arc<str>,
    pub(crate) node: Option<Arc<str>>,
    pub(crate) verdicts: Verdicts,
    /// The number of consecutive attempts that found no node, including this one.
    pub(crate) attempts: u32,
    /// The message that was reported to the user if the attempt failed.
    pub(crate) message: Option<Arc<str>>,
}

/// Selects the nodes to explain. Results are ordered best first.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// `metadata.uid` of the pod.
    pub uid: String,
    /// A substring that node names must contain.
    pub containing: String,
    /// The number of nodes to skip.
    pub offset: usize,
    /// The maximum number of nodes to return. With 0, only the pod's state is returned.
    pub limit: usize,
}

/// The result of a [`Question`].
#[derive(Debug)]
pub struct Answer {
    /// What the scheduler is doing with the pod.
    pub state: SchedulingState,
    /// The results for the selected nodes as if the pod were unscheduled, unless the limit was 0.
    pub verdicts: Option<Result<Verdicts, ExplainError>>,
}

/// The scheduler cannot explain a pod's placement right now.
#[derive(Debug, thiserror::Error)]
pub enum ExplainError {
    /// Another master holds the scheduler's Lease, or the scheduler has stopped.
    #[error("the scheduler is not running on this master")]
    NotRunning,
    /// The pod is not in the scheduler's cache.
    #[error("the scheduler does not know the pod: it has terminated or was only just created")]
    UnknownPod,
    /// No profile has the pod's `schedulerName`.
    #[error("the pod uses the scheduler {0:?}, which is not one of this scheduler's profiles")]
    UnknownProfile(String),
    /// A plugin failed.
    #[error(transparent)]
    Plugin(#[from] crate::error::Failed),
}

/// A query and the channel for its result.
pub(crate) type PendingQuery = (Question, oneshot::Sender<Answer>);
/// Passes a query to the scheduling thread.
type QuerySink = Box<dyn Fn(PendingQuery) + Send>;

#[derive(Default)]
struct DecisionLog {
    of: HashMap<Uid, Vec<Decision>>,
    order: VecDeque<Uid>,
}

#[derive(Default)]
struct Shared {
    is_kept: AtomicBool,
    log: Mutex<DecisionLog>,
    /// The scheduler's inbox while it is running.
    inbox: Mutex<Option<QuerySink>>,
    /// The earliest time of the next query. The caller holds this lock during its query.
    turn: tokio::sync::Mutex<Option<tokio::time::Instant>>,
}

/// The decision log. Clones share it.
#[derive(Clone, Default)]
pub struct Decisions(Arc<Shared>);

impl Decisions {
    /// Starts recording decisions.
    pub fn keep(&self) {
        self.0.is_kept.store(true, Ordering::Relaxed);
    }

    pub(crate) fn are_kept(&self) -> bool {
        self.0.is_kept.load(Ordering::Relaxed)
    }

    pub(crate) fn note(&self, uid: &Uid, mut decision: Decision) {
        let DecisionLog { of, order } = &mut *self.0.log.lock();
        let Some(earlier) = of.get_mut(uid) else {
            if order.len() >= MAX_PODS {
                order.pop_front().and_then(|oldest| of.remove(&oldest));
            }
            order.push_back(uid.clone());
            of.insert(uid.clone(), vec![decision]);
            return;
        };
        if let Some(last) = earlier.pop_if(|last| last.node.is_none() && decision.node.is_none()) {
            decision.attempts = last.attempts.saturating_add(1);
        } else if earlier.len() >= MAX_PER_POD {
            earlier.remove(0);
        }
        earlier.push(decision);
    }

    /// Records that the latest attempt failed.
    pub(crate) fn failed(&self, uid: &Uid, message: &Arc<str>) {
        if let Some(last) = self.0.log.lock().of.get_mut(uid).and_then(|all| all.last_mut()) {
            last.message.get_or_insert_with(|| message.clone());
        }
    }

    /// Returns this master's decisions about a pod, oldest first.
    #[must_use]
    pub fn of(&self, uid: &str) -> Vec<RecordedDecision> {
        let now = jiff::Timestamp::now();
        let shown = |decision: &Decision| RecordedDecision {
            id: decision.id.to_string(),
            time: format!("{:.3}", now.checked_sub(decision.at.elapsed()).unwrap_or(now)),
            profile: decision.profile.to_string(),
            node: decision.node.as_deref().map(str::to_owned),
            bound: false,
            attempts: decision.attempts,
            message: decision.message.as_deref().map(str::to_owned),
            verdicts: decision.verdicts.to_response(),
        };
        self.0.log.lock().of.get(uid).into_iter().flatten().map(shown).collect()
    }

    pub(crate) fn answer_by(&self, inbox: Option<QuerySink>) {
        *self.0.inbox.lock() = inbox;
    }

    /// Whether the scheduler is running in this process.
    #[must_use]
    pub fn is_here(&self) -> bool {
        self.0.inbox.lock().is_some()
    }

    /// Queries the scheduler about a pod, without side effects. Queries are serialized and limited to ten per second.
    /// A slow query is followed by a longer pause, so that queries take little of the scheduler's time.
    ///
    /// # Errors
    /// [`ExplainError::NotRunning`]
    pub async fn ask(&self, question: Question) -> Result<Answer, ExplainError> {
        let mut turn = self.0.turn.lock().await;
        if let Some(next) = *turn {
            tokio::time::sleep_until(next).await;
        }
        let began = tokio::time::Instant::now();
        *turn = Some(began + QUERY_INTERVAL);
        let (sender, answer) = oneshot::channel();
        self.0.inbox.lock().as_ref().ok_or(ExplainError::NotRunning)?((question, sender));
        let answer = answer.await.map_err(|_| ExplainError::NotRunning)?;
        let pause = (began.elapsed() * 9).clamp(QUERY_INTERVAL, MAX_QUERY_INTERVAL);
        *turn = Some(tokio::time::Instant::now() + pause);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(node: Option<&str>) -> Decision {
        let (node, verdicts) = (node.map(Into::into), Verdicts::default());
        Decision {
            id: 0,
            at: Instant::now(),
            profile: "p".into(),
            node,
            verdicts,
            attempts: 1,
            message: None,
        }
    }

    #[test]
    fn the_log_is_bounded() {
        let (log, first) = (Decisions::default(), Uid::from("first"));
        for node in [Some("a"), None, None, None, Some("b"), Some("c")] {
            log.note(&first, decision(node));
        }
        let kept: Vec<_> = log.of("first").into_iter().map(|it| (it.node, it.attempts)).collect();
        assert_eq!(kept, [(None, 3), (Some("b".to_owned()), 1), (Some("c".to_owned()), 1)]);
        (0..MAX_PODS).for_each(|i| log.note(&i.to_string().into(), decision(None)));
        assert!(log.of("first").is_empty() && log.of("0").len() == 1);
        assert_eq!(log.0.log.lock().of.len(), MAX_PODS);
    }
}
