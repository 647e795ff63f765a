//! The batch interface.

use super::{
    Binder, CandidatePods, Decision, Delta, Explanation, ObjectChange, OfferedDevice, Placement, Prepared,
    Proposal, RebalanceSettings, Stale, Synced, Verdict,
};
use crate::controller::Write;
use serde_json::Value;

/// The batch interface: the `orlop:scheduler` interfaces as a Rust trait. Each instance has one value.
///
/// `wit/scheduler/scheduler.wit` defines the order and meaning of the calls. The host calls a hook only
/// if the manifest declares it. Implement those hooks, and keep the defaults for the others.
///
/// ```
/// use orlop_sdk::scheduler::{
///     Asked, BatchPlugin, Decision, Delta, Mirror, Placement, Prepared, Synced, Verdict, column,
/// };
/// use orlop_sdk::serde_json::Value;
/// use std::time::Duration;
///
/// /// A pod fits nodes with fewer than ten pods, and waits until a second pod is placed on its node.
/// #[derive(Default)]
/// struct Pairs {
///     mirror: Mirror,
///     waiting: Vec<Placement>,
/// }
///
/// impl BatchPlugin for Pairs {
///     fn new(_args: &[u8]) -> Result<Self, String> {
///         Ok(Self::default())
///     }
///
///     fn sync(&mut self, delta: Delta) -> Synced {
///         self.mirror.apply(delta);
///         Synced::rows(self.mirror.checksum())
///     }
///
///     fn prepare(&mut self, _class: u32, _pod: &Value) -> Result<Prepared, String> {
///         Ok(Prepared { skip_score: true, ..Prepared::default() })
///     }
///
///     fn release(&mut self, _class: u32) {}
///
///     fn filter(&mut self, _class: u32, rows: &[u32]) -> Vec<u64> {
///         let pods = self.mirror.s64(column::REQUESTED_PODS);
///         Asked::new(rows, self.mirror.slots()).mask(|slot| pods.get(slot).is_some_and(|n| *n < 10))
///     }
///
///     fn permit(&mut self, placement: Placement) -> (Verdict, Vec<Decision>) {
///         match self.waiting.iter().position(|w| w.slot == placement.slot) {
///             Some(at) => (Verdict::Allow, vec![Decision::allow(self.waiting.swap_remove(at).pod)]),
///             None => {
///                 self.waiting.push(placement);
///                 (Verdict::wait(Duration::from_secs(60), "waiting for a second pod"), Vec::new())
///             }
///         }
///     }
///
///     fn unreserve(&mut self, placement: Placement) -> Vec<Decision> {
///         self.waiting.retain(|w| w.pod != placement.pod);
///         Vec::new()
///     }
/// }
/// ```
pub trait BatchPlugin: 'static {
    /// Creates the plugin from its arguments, a JSON object.
    ///
    /// # Errors
    /// A message for the user. The host rejects the arguments.
    fn new(args: &[u8]) -> Result<Self, String>
    where
        Self: Sized;

    /// Runs checks that need no input.
    ///
    /// # Errors
    /// A message for the user. The host does not activate the plugin.
    fn self_test(&self) -> Result<(), String> {
        Ok(())
    }

    /// Applies changes of the node table to the plugin's mirror.
    fn sync(&mut self, delta: Delta) -> Synced;

    /// Registers a pod class, given one of its pods.
    ///
    /// # Errors
    /// A message for the user. Pods of the class stay Pending with this message.
    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String>;

    /// Drops the state of a class.
    fn release(&mut self, class: u32);

    /// Returns one bit per requested row, or per slot if `rows` is empty. A set bit means that the pod fits.
    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let _ = (class, rows);
        Vec::new()
    }

    /// Returns a score from 0 to 100 per requested row, or per slot if `rows` is empty.
    fn score(&mut self, class: u32, rows: &[u32]) -> Vec<u8> {
        let _ = (class, rows);
        Vec::new()
    }

    /// Like `score`, but returns values before the normalization that the manifest specifies.
    fn score_raw(&mut self, class: u32, rows: &[u32]) -> Vec<i64> {
        let _ = (class, rows);
        Vec::new()
    }

    /// Applies the plugin's own normalization, returning 0 to 100 per slot.
    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Vec<u8> {
        let _ = (class, feasible, raw);
        Vec::new()
    }

    /// Explains why `filter` rejected these rows.
    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let _ = class;
        let mut explanation = Explanation::default();
        rows.iter().for_each(|_| explanation.end_row());
        explanation
    }

    /// The `overlay` hook: evaluates `filter` for each row of `delta` as if that row alone had the given values, and
    /// returns one bit per row. The mirror must not change: see [`Mirror::overlay`](super::Mirror::overlay).
    fn overlay(&mut self, class: u32, delta: Delta) -> Vec<u64> {
        let _ = (class, delta);
        Vec::new()
    }

    /// Applies changes of watched objects. If `full` is set, discard all earlier objects first. A large set arrives in
    /// several calls: only the first has `full` set, and the host calls no other hook until the last.
    ///
    /// Returns the classes whose result may have changed for any row. Classes that set
    /// [`reads_objects`](Prepared::reads_objects) are prepared again regardless.
    fn objects(&mut self, full: bool, changes: Vec<ObjectChange>) -> Stale {
        let _ = (full, changes);
        Stale::Nothing
    }

    /// The `pre-enqueue` hook: returns a reason to keep the pod out of the active queue, or `None` to admit it.
    fn pre_enqueue(&mut self, pod: &Value) -> Option<String> {
        let _ = pod;
        None
    }

    /// The `queue-sort` hook: the pod with the lower key is scheduled first.
    fn sort_key(&mut self, pod: &Value) -> Vec<i64> {
        let _ = pod;
        Vec::new()
    }

    /// The `reserve` hook: reserves the plugin's resources for the pod.
    ///
    /// # Errors
    /// The reason for requeuing the pod. The host calls [`BatchPlugin::unreserve`] first.
    fn reserve(&mut self, placement: Placement) -> Result<(), String> {
        let _ = placement;
        Ok(())
    }

    /// Undoes `reserve`. The host may call this even if it never called `reserve` for this pod. Returns decisions about
    /// other waiting pods.
    fn unreserve(&mut self, placement: Placement) -> Vec<Decision> {
        let _ = placement;
        Vec::new()
    }

    /// The `permit` hook: returns whether the pod may be bound now, and decisions about other waiting pods.
    fn permit(&mut self, placement: Placement) -> (Verdict, Vec<Decision>) {
        let _ = placement;
        (Verdict::Allow, Vec::new())
    }

    /// The `pre-bind` hook: returns the writes that the host must apply before binding. If the verdict is to wait, the
    /// host calls it again when a watched object changes.
    fn pre_bind(&mut self, placement: Placement) -> (Verdict, Vec<Write>) {
        let _ = placement;
        (Verdict::Allow, Vec::new())
    }

    /// The `bind` hook: selects who binds the pod.
    fn bind(&mut self, placement: Placement) -> Binder {
        let _ = placement;
        Binder::Next
    }

    /// The `post-bind` hook: reports that the pod is bound. For bookkeeping only.
    fn post_bind(&mut self, placement: Placement) {
        let _ = placement;
    }

    /// The `post-filter` hook: decides whether the pod may preempt others, and returns the maximum number of candidates
    /// to try out of `nodes` nodes. `terminating` is set if lower-priority pods are already being deleted on the pod's
    /// nominated node.
    ///
    /// # Errors
    /// The reason that the pod may not preempt.
    fn eligible(&mut self, pod: &Value, nodes: u32, terminating: bool) -> Result<u32, String> {
        let _ = (pod, nodes, terminating);
        Err("the plugin does not preempt".to_owned())
    }

    /// The `post-filter` hook: returns the positions of the pods that may be evicted, grouped by candidate node, in the
    /// order in which the host should try to reprieve them.
    fn victims(&mut self, pod: &Value, pods: &CandidatePods) -> Vec<u32> {
        let _ = (pod, pods);
        Vec::new()
    }

    /// The `post-filter` hook: returns the position of the best candidate node, given the remaining victims on each.
    fn choose(&mut self, pod: &Value, victims: &CandidatePods) -> u32 {
        let _ = (pod, victims);
        0
    }

    /// The `rebalance` hook: returns the limits on rebalancing, which must depend only on the arguments.
    fn rebalance_settings(&mut self) -> RebalanceSettings {
        RebalanceSettings::default()
    }

    /// The `rebalance` hook: decides whether the host looks for a better node for a running pod.
    ///
    /// # Errors
    /// The reason why the pod stays.
    fn movable(&mut self, pod: &Value) -> Result<(), String> {
        let _ = pod;
        Err("the plugin does not move pods".to_owned())
    }

    /// The `rebalance` hook: decides whether a move is worth an eviction. The mirror does not include the pod.
    ///
    /// # Errors
    /// The reason why the pod stays.
    fn approve_move(&mut self, pod: &Value, proposal: &Proposal) -> Result<(), String> {
        let _ = (pod, proposal);
        Err("the plugin does not move pods".to_owned())
    }

    /// The `offer-devices` hook, for the plugin that allocates devices: returns those on the chosen node that could serve
    /// the pod, at most [`MAX_OFFERED`](super::MAX_OFFERED).
    fn offer_devices(&mut self, pod: &Value, slot: u32) -> Vec<OfferedDevice> {
        let _ = (pod, slot);
        Vec::new()
    }

    /// The `score-devices` hook: returns a score from 0 to 100 for each device. The pod's claims get the best devices that
    /// satisfy them.
    fn score_devices(&mut self, pod: &Value, slot: u32, devices: &[OfferedDevice]) -> Vec<u8> {
        let _ = (pod, slot);
        vec![0; devices.len()]
    }

    /// The `offer-devices` hook: sets the order in which the next `reserve` should try the offered devices.
    fn prefer_devices(&mut self, pod: &Value, devices: Vec<String>) {
        let _ = (pod, devices);
    }
}
