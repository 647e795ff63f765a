//! Traces a pod from creation until it is Ready, as seen in the cache of the master that created it. The node adds the
//! remaining spans.

use crate::builtin::census::{Pod, condition, is_true};
use orlop_apimachinery::{Object, ObjectMeta};
use orlop_telemetry::traces::{self, Context, Span};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::LazyLock;

/// A trace is abandoned once this many newer ones have started.
const MAX_OPEN: usize = 16_384;

pub(crate) static POD_TRACES: LazyLock<PodTraces> = LazyLock::new(PodTraces::default);

struct PodTrace {
    /// The span of the current phase. It ends before the overall span.
    part: Span,
    whole: Span,
    is_stored: bool,
    is_bound: bool,
}

#[derive(Default)]
struct Open {
    by_uid: HashMap<Box<str>, PodTrace>,
    order: VecDeque<Box<str>>,
}

/// The traced pods that are not ready yet.
#[derive(Default)]
pub(crate) struct PodTraces(Mutex<Open>);

/// A pod that is being stored. Its trace is discarded unless the write is confirmed.
pub(crate) struct Creation(Box<str>);

impl PodTraces {
    /// Starts the trace of a pod that is about to be stored.
    pub(crate) fn begin(&self, pod: &ObjectMeta) -> Option<Creation> {
        let own = Context::of_pod(&pod.uid)?;
        let mut whole = Span::root(own, "Pod");
        whole.set("k8s.namespace.name", &pod.namespace);
        whole.set("k8s.pod.name", &pod.name);
        whole.set("k8s.pod.uid", &pod.uid);
        whole.link(Context::current());
        let trace =
            PodTrace { part: Span::under(Some(own), "Create"), whole, is_stored: false, is_bound: false };
        let mut open = self.0.lock();
        open.by_uid.insert(pod.uid.clone(), trace);
        open.order.push_back(pod.uid.clone());
        if open.order.len() > MAX_OPEN
            && let Some(mut trace) = open.order.pop_front().and_then(|uid| open.by_uid.remove(&uid))
        {
            trace.whole.fail("trace abandoned: too many newer pods");
        }
        Some(Creation(pod.uid.clone()))
    }

    /// Records the new `state` of a cached pod. `None` means that it was deleted.
    pub(crate) fn observe(&self, pod: &Object, state: Option<&Pod<'_>>) {
        if !traces::is_enabled() {
            return;
        }
        let mut open = self.0.lock();
        let Some(trace) = open.by_uid.get_mut(pod.uid()) else { return };
        let (own, node) = (trace.whole.context(), state.and_then(|state| state.node));
        let was_stored = std::mem::replace(&mut trace.is_stored, true);
        if let Some(node) = node.filter(|_| !trace.is_bound) {
            trace.whole.set("k8s.node.name", node);
            (trace.part, trace.is_bound) = (Span::under(own, "Start"), true);
        } else if !was_stored {
            trace.part = Span::under(own, "Schedule");
        }
        let failure = match state.map(|state| state.phase) {
            _ if condition(pod, "Ready").is_some_and(is_true) => None,
            Some("Succeeded") => None,
            Some("Failed") => Some("the pod failed before it was ready"),
            None => Some("the pod was deleted before it was ready"),
            Some(_) => return,
        };
        if let Some((mut trace, why)) = open.by_uid.remove(pod.uid()).zip(failure) {
            trace.part.fail(why);
            trace.whole.fail(why);
        }
    }
}

impl Creation {
    /// Confirms that the pod was stored.
    pub(crate) fn done(mut self) {
        self.0 = Box::default();
    }
}

impl Drop for Creation {
    fn drop(&mut self) {
        if let Some(mut trace) = POD_TRACES.0.lock().by_uid.remove(&self.0) {
            trace.part.discard();
            trace.whole.discard();
        }
    }
}
