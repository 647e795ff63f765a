//! The hooks that do not work on the node table, as one call type.
//!
//! Callers use typed methods such as `plugin.permit(placement)`. Plugins match on [`Call`]. Wrappers do neither: they act
//! on the [`properties`] of a call.

mod properties;

pub use properties::{Effect, Subject};

use super::{
    Binder, CandidatePods, Decision, Placement, PluginError, Proposal, RebalanceSettings, SchedulerPlugin,
    Verdict,
};
use std::borrow::Borrow;
use std::fmt;

/// A call that owns its arguments.
pub type DeferredCall = Box<dyn FnOnce(&mut dyn SchedulerPlugin) -> Result<Reply, PluginError> + Send>;

/// Defines [`Call`], [`Reply`] and the typed methods. A row has the variant, the name in reports, and the method.
macro_rules! calls {
    ($($(#[$doc:meta])* $variant:ident, $name:literal, fn $method:ident($($arg:ident: $type:ty),*) -> $reply:ty;)*) => {
        /// A hook and its arguments. `pod` is JSON with the fields that the plugin declared.
        #[derive(Clone, Copy, Debug)]
        #[expect(missing_docs, reason = "the fields are the parameters in the WIT")]
        pub enum Call<'a> {
            $($(#[$doc])* $variant { $($arg: $type),* },)*
        }

        /// The result of the [`Call`] of the same name. Two revisions agree if their replies are equal.
        #[derive(Clone, PartialEq, Eq)]
        pub enum Reply {
            $($(#[$doc])* $variant($reply),)*
        }

        impl Call<'_> {
            /// Returns the hook's name in reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => $name,)*
                }
            }

            /// Copies the arguments, so that another thread can make the call later.
            #[must_use]
            pub fn defer(self) -> DeferredCall {
                match self {
                    $(Self::$variant { $($arg),* } => {
                        $(let $arg = $arg.to_owned();)*
                        Box::new(move |plugin| plugin.call(Call::$variant { $($arg: Argument::from_owned(&$arg)),* }))
                    })*
                }
            }
        }

        /// Prints only the value, because reports name the hook separately.
        impl fmt::Debug for Reply {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$variant(value) => fmt::Debug::fmt(value, f),)*
                }
            }
        }

        impl<'a> dyn SchedulerPlugin + '_ {
            $($(#[$doc])* pub fn $method(&mut self, $($arg: $type),*) -> Result<$reply, PluginError> {
                match self.call(Call::$variant { $($arg),* })? {
                    Reply::$variant(value) => Ok(value),
                    _ => Err(self.reject_output(format!("the reply to {} belongs to another hook", $name))),
                }
            })*
        }
    };
}

calls! {
    /// Returns the reason if the pod must not be scheduled yet. Requires `pre-enqueue`.
    PreEnqueue, "preEnqueue", fn pre_enqueue(pod: &'a [u8]) -> Option<String>;
    /// Returns the key that orders the pod in the queue. Requires `queue-sort`.
    SortKey, "queueSort", fn sort_key(pod: &'a [u8]) -> Vec<i64>;
    /// Reserves resources for a pod. Requires `reserve`.
    Reserve, "reserve", fn reserve(placement: &'a Placement) -> ();
    /// Undoes `reserve`. Requires `reserve` or `permit`.
    Unreserve, "unreserve", fn unreserve(placement: &'a Placement) -> Vec<Decision>;
    /// Whether the pod may be bound now; only with `permit`.
    Permit, "permit", fn permit(placement: &'a Placement) -> (Verdict, Vec<Decision>);
    /// Returns the JSON writes that must precede the binding. Requires `pre-bind`.
    PreBind, "preBind", fn pre_bind(placement: &'a Placement) -> (Verdict, Vec<Vec<u8>>);
    /// Returns how the pod is bound. Requires `bind`.
    Bind, "bind", fn bind(placement: &'a Placement) -> Binder;
    /// The pod is bound; only with `post-bind`.
    PostBind, "postBind", fn post_bind(placement: &'a Placement) -> ();
    /// Returns how many of `nodes` nodes to try for preemption. The inner error is the plugin's own reason for trying
    /// none. This and the next two calls require `post-filter`.
    Eligible, "eligible", fn eligible(pod: &'a [u8], nodes: u32, terminating: bool) -> Result<u32, String>;
    /// Returns the positions of the pods that may be evicted, in the order in which they may be reprieved.
    Victims, "victims", fn victims(pod: &'a [u8], pods: &'a CandidatePods) -> Vec<u32>;
    /// The best candidate.
    Choose, "choose", fn choose(pod: &'a [u8], victims: &'a CandidatePods) -> u32;
    /// Returns the devices of a node that could serve a pod, as JSON. Requires `offer-devices`.
    OfferDevices, "offerDevices", fn offer_devices(pod: &'a [u8], slot: u32) -> Vec<u8>;
    /// Returns a score for each device of an offer. Requires `score-devices`.
    ScoreDevices, "scoreDevices", fn score_devices(pod: &'a [u8], slot: u32, offer: &'a [u8]) -> Vec<u8>;
    /// Sets the order in which the next `reserve` tries the offered devices. Requires `offer-devices`.
    PreferDevices, "preferDevices", fn prefer_devices(pod: &'a [u8], order: &'a [String]) -> ();
    /// Returns the limits on rebalancing. This and the next two calls require `rebalance`.
    RebalanceSettings, "rebalanceSettings", fn rebalance_settings() -> RebalanceSettings;
    /// Whether a running pod may move. The inner error is the plugin's reason why it stays.
    Movable, "movable", fn movable(pod: &'a [u8]) -> Result<(), String>;
    /// Whether a move is worth an eviction. The inner error is the plugin's reason why the pod stays.
    ApproveMove, "approveMove", fn approve_move(pod: &'a [u8], proposal: &'a Proposal) -> Result<(), String>;
}

/// An argument that can be restored from its copy in a [`DeferredCall`].
trait Argument<'a, Owned> {
    fn from_owned(owned: &'a Owned) -> Self;
}

impl<'a, T: ?Sized, Owned: Borrow<T>> Argument<'a, Owned> for &'a T {
    fn from_owned(owned: &'a Owned) -> Self {
        owned.borrow()
    }
}

impl Argument<'_, Self> for u32 {
    fn from_owned(owned: &Self) -> Self {
        *owned
    }
}

impl Argument<'_, Self> for bool {
    fn from_owned(owned: &Self) -> Self {
        *owned
    }
}
