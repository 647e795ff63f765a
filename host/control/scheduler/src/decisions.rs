//! Why a pod is where it is: the latest decisions, and questions about the cluster as it is now.
//!
//! A decision keeps a few nodes of any number, and the book a fixed number of pods: neither time nor room grows with
//! the cluster. Nothing is kept before [`Decisions::keep`].

use crate::inbox::Inbox;
use crate::pod::Uid;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Pods whose decisions are kept; the one that came first makes room.
pub const PODS_KEPT: usize = 20_000;
/// Decisions that are kept of one pod.
const OF_ONE_POD: usize = 3;
/// Between two questions the scheduler is left alone for so long.
const REST: Duration = Duration::from_millis(100);
/// In a cell, beside the score: the plugin rejects the node.
pub(crate) const REJECTS: u8 = 0x80;

/// The names of a profile's plugins by position; `None` for those that neither filter nor score.
pub(crate) type Judges = Arc<[Option<Box<str>>]>;

/// A plugin that had something to say.
#[derive(Debug)]
pub(crate) struct Voice {
    /// Its position in the profile.
    pub(crate) plugin: usize,
    /// How many nodes it rejects; `None` where it does not filter.
    pub(crate) rejects: Option<u32>,
    /// 0 where it does not score.
    pub(crate) weight: i64,
}

/// What the plugins of a profile say of some nodes.
#[derive(Debug, Default)]
pub struct Verdicts {
    pub(crate) judges: Judges,
    pub(crate) nodes: u32,
    pub(crate) feasible: u32,
    /// The plugin that rejects the pod whatever the node, and why.
    pub(crate) refusal: Option<(usize, String)>,
    pub(crate) voices: Vec<Voice>,
    /// Nodes, with their totals where they fit.
    pub(crate) rows: Vec<(Arc<str>, Option<i64>)>,
    /// For each row and voice the score, and [`REJECTS`].
    pub(crate) cells: Vec<u8>,
    /// In the words of plugins, by position in `cells`; only in answers to questions.
    pub(crate) reasons: Vec<(usize, String)>,
    /// How many nodes a question is about.
    pub(crate) matching: Option<usize>,
}

impl Verdicts {
    /// As clients get it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let name = |plugin: usize| self.judges.get(plugin).and_then(Option::as_deref);
        let voice = |v: &Voice| json!({"name": name(v.plugin), "rejects": v.rejects, "weight": v.weight});
        let is_heard = |plugin: &usize| self.voices.iter().any(|voice| voice.plugin == *plugin);
        let silent: Vec<&str> = (0..self.judges.len()).filter(|at| !is_heard(at)).filter_map(name).collect();
        let row = |(row, (node, total)): (usize, &(Arc<str>, Option<i64>))| {
            let cell = |(voice, at): (&Voice, usize)| {
                let cell = self.cells.get(at).copied().unwrap_or(0);
                let reason = self.reasons.iter().find(|(of, _)| *of == at).map(|(_, text)| text);
                json!({
                    "passes": voice.rejects.map(|_| cell & REJECTS == 0),
                    "score": (voice.weight != 0 && total.is_some()).then_some(cell & !REJECTS),
                    "reason": reason,
                })
            };
            let cells: Vec<Value> = self.voices.iter().zip(row * self.voices.len()..).map(cell).collect();
            json!({"node": node, "total": total, "cells": cells})
        };
        json!({
            "nodes": self.nodes,
            "feasible": self.feasible,
            "matching": self.matching,
            "refusal": self.refusal.as_ref().map(|(by, why)| json!({"plugin": name(*by), "reason": why})),
            "plugins": self.voices.iter().map(voice).collect::<Vec<_>>(),
            "silent": silent,
            "rows": self.rows.iter().enumerate().map(row).collect::<Vec<_>>(),
        })
    }
}

/// One attempt to place a pod.
#[derive(Debug)]
pub(crate) struct Decision {
    /// Tells it from those of other masters.
    pub(crate) id: u64,
    pub(crate) at: Instant,
    pub(crate) profile: Arc<str>,
    pub(crate) node: Option<Arc<str>>,
    pub(crate) verdicts: Verdicts,
    /// Attempts in a row that found no node, of which this is the last.
    pub(crate) attempts: u32,
    /// What the user was told, where it came to nothing.
    pub(crate) message: Option<Arc<str>>,
}

/// Which nodes somebody wants to hear of; the best come first.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// `metadata.uid` of the pod.
    pub uid: String,
    /// What their names contain.
    pub containing: String,
    /// How many are left out.
    pub offset: usize,
    /// At most so many.
    pub limit: usize,
}

/// A question, and where its answer goes.
pub(crate) type Asked = (Question, oneshot::Sender<Result<Verdicts, String>>);

#[derive(Default)]
struct Book {
    of: HashMap<Uid, Vec<Decision>>,
    order: VecDeque<Uid>,
}

#[derive(Default)]
struct Shared {
    is_kept: AtomicBool,
    book: Mutex<Book>,
    /// Of the scheduler, while it works.
    inbox: Mutex<Option<Arc<Inbox>>>,
    /// When the next question may be asked; held by who asks.
    turn: tokio::sync::Mutex<Option<tokio::time::Instant>>,
}

/// See the module. Clones share one book.
#[derive(Clone, Default)]
pub struct Decisions(Arc<Shared>);

impl Decisions {
    /// Keeps decisions from now on.
    pub fn keep(&self) {
        self.0.is_kept.store(true, Ordering::Relaxed);
    }

    pub(crate) fn are_kept(&self) -> bool {
        self.0.is_kept.load(Ordering::Relaxed)
    }

    pub(crate) fn note(&self, uid: &Uid, mut decision: Decision) {
        let Book { of, order } = &mut *self.0.book.lock();
        let Some(earlier) = of.get_mut(uid) else {
            if order.len() >= PODS_KEPT {
                order.pop_front().and_then(|oldest| of.remove(&oldest));
            }
            order.push_back(uid.clone());
            of.insert(uid.clone(), vec![decision]);
            return;
        };
        if let Some(last) = earlier.pop_if(|last| last.node.is_none() && decision.node.is_none()) {
            decision.attempts = last.attempts.saturating_add(1);
        } else if earlier.len() >= OF_ONE_POD {
            earlier.remove(0);
        }
        earlier.push(decision);
    }

    /// The latest attempt came to nothing.
    pub(crate) fn failed(&self, uid: &Uid, message: &Arc<str>) {
        if let Some(last) = self.0.book.lock().of.get_mut(uid).and_then(|all| all.last_mut()) {
            last.message.get_or_insert_with(|| message.clone());
        }
    }

    /// What was decided here about a pod, the oldest first.
    #[must_use]
    pub fn of(&self, uid: &str) -> Vec<Value> {
        let now = jiff::Timestamp::now();
        let shown = |decision: &Decision| {
            json!({
                "id": decision.id.to_string(),
                "time": format!("{:.3}", now.checked_sub(decision.at.elapsed()).unwrap_or(now)),
                "profile": decision.profile,
                "node": decision.node,
                "attempts": decision.attempts,
                "message": decision.message,
                "verdicts": decision.verdicts.to_json(),
            })
        };
        self.0.book.lock().of.get(uid).into_iter().flatten().map(shown).collect()
    }

    pub(crate) fn answer_by(&self, inbox: Option<Arc<Inbox>>) {
        *self.0.inbox.lock() = inbox;
    }

    /// Whether the scheduler works in this process.
    #[must_use]
    pub fn is_here(&self) -> bool {
        self.0.inbox.lock().is_some()
    }

    /// What the plugins say now of a pod, as if it had no node. Nothing follows from it. Questions take turns, ten a
    /// second at most.
    ///
    /// # Errors
    /// Why there is no answer, for the user.
    pub async fn ask(&self, question: Question) -> Result<Verdicts, String> {
        let mut turn = self.0.turn.lock().await;
        if let Some(next) = *turn {
            tokio::time::sleep_until(next).await;
        }
        *turn = Some(tokio::time::Instant::now() + REST);
        let stopped = || "the scheduler does not work on this master".to_owned();
        let (sender, answer) = oneshot::channel();
        self.0.inbox.lock().as_ref().ok_or_else(stopped)?.ask((question, sender));
        let answer = answer.await.map_err(|_| stopped())?;
        *turn = Some(tokio::time::Instant::now() + REST);
        answer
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
    fn the_book_has_bounds() {
        let (book, first) = (Decisions::default(), Uid::from("first"));
        for node in [Some("a"), None, None, None, Some("b"), Some("c")] {
            book.note(&first, decision(node));
        }
        let kept: Vec<Value> = book.of("first").iter().map(|d| json!([d["node"], d["attempts"]])).collect();
        assert_eq!(kept, [json!([null, 3]), json!(["b", 1]), json!(["c", 1])]);
        (0..PODS_KEPT).for_each(|i| book.note(&i.to_string().into(), decision(None)));
        assert!(book.of("first").is_empty() && book.of("0").len() == 1);
        assert_eq!(book.0.book.lock().of.len(), PODS_KEPT);
    }
}
