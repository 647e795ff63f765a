//! What wrappers need to know about calls and replies. A new hook does not compile until it is classified here.

use super::{Binder, Call, Decision, Placement, PluginError, Reply, Verdict};
use serde::de::IgnoredAny;

/// The argument that a call is about. A wrapper may replace it.
pub enum Subject<'call, 'a> {
    /// The plugin's own settings.
    Plugin,
    /// The declared fields of a pod.
    Pod(&'call mut &'a [u8]),
    /// A pod between Reserve and PostBind. The result may depend on earlier calls about it.
    Placement(&'call mut &'a Placement),
}

/// What a call does, which determines the revisions that receive it while two of them share the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Its result concerns all pods, so only the active revision is called.
    Global,
    /// It decides about one pod, so only that pod's revision is called.
    Decide,
    /// It changes state that both revisions need. The reply of the pod's revision is used.
    Update,
    /// It ends a placement in both revisions. Their decisions about other pods are combined.
    Finish,
}

impl<'a> Call<'a> {
    /// Returns what the call is about.
    pub const fn subject(&mut self) -> Subject<'_, 'a> {
        match self {
            Self::RebalanceSettings {} => Subject::Plugin,
            Self::PreEnqueue { pod, .. }
            | Self::SortKey { pod, .. }
            | Self::Eligible { pod, .. }
            | Self::Victims { pod, .. }
            | Self::Choose { pod, .. }
            | Self::OfferDevices { pod, .. }
            | Self::ScoreDevices { pod, .. }
            | Self::PreferDevices { pod, .. }
            | Self::Movable { pod, .. }
            | Self::ApproveMove { pod, .. } => Subject::Pod(pod),
            Self::Reserve { placement }
            | Self::Unreserve { placement }
            | Self::Permit { placement }
            | Self::PreBind { placement }
            | Self::Bind { placement }
            | Self::PostBind { placement } => Subject::Placement(placement),
        }
    }

    /// Returns what the call does.
    #[must_use]
    pub const fn effect(self) -> Effect {
        match self {
            // The sort keys of two revisions are not comparable.
            Self::SortKey { .. } | Self::RebalanceSettings {} => Effect::Global,
            Self::PreferDevices { .. } | Self::Reserve { .. } => Effect::Update,
            Self::Unreserve { .. } | Self::PostBind { .. } => Effect::Finish,
            Self::PreEnqueue { .. }
            | Self::Permit { .. }
            | Self::PreBind { .. }
            | Self::Bind { .. }
            | Self::Eligible { .. }
            | Self::Victims { .. }
            | Self::Choose { .. }
            | Self::OfferDevices { .. }
            | Self::ScoreDevices { .. }
            | Self::Movable { .. }
            | Self::ApproveMove { .. } => Effect::Decide,
        }
    }

    /// Returns the reply that has the same effect as not calling the plugin.
    ///
    /// # Errors
    /// [`PluginError::Refused`] if the hook has no such reply.
    pub fn neutral_reply(self) -> Result<Reply, PluginError> {
        Ok(match self {
            Self::PreEnqueue { .. } => Reply::PreEnqueue(None),
            Self::Reserve { .. } => Reply::Reserve(()),
            Self::Unreserve { .. } => Reply::Unreserve(Vec::new()),
            Self::Permit { .. } => Reply::Permit((Verdict::Allow, Vec::new())),
            Self::PreBind { .. } => Reply::PreBind((Verdict::Allow, Vec::new())),
            Self::Bind { .. } => Reply::Bind(Binder::Next),
            Self::PostBind { .. } => Reply::PostBind(()),
            Self::OfferDevices { .. } => Reply::OfferDevices(b"[]".to_vec()),
            Self::ScoreDevices { offer, .. } => {
                let devices: Vec<IgnoredAny> = serde_json::from_slice(offer)
                    .map_err(|error| PluginError::Refused { message: format!("invalid offer: {error}") })?;
                Reply::ScoreDevices(vec![0; devices.len()])
            }
            Self::PreferDevices { .. } => Reply::PreferDevices(()),
            Self::SortKey { .. }
            | Self::Eligible { .. }
            | Self::Victims { .. }
            | Self::Choose { .. }
            | Self::RebalanceSettings { .. }
            | Self::Movable { .. }
            | Self::ApproveMove { .. } => return Err(self.undeclared()),
        })
    }

    /// Returns the error of a plugin that does not implement the hook.
    #[must_use]
    pub fn undeclared(self) -> PluginError {
        PluginError::Refused { message: format!("the plugin does not implement {}", self.name()) }
    }
}

impl Reply {
    /// Whether the pod now waits for a [`Decision`] of the instance that replied.
    #[must_use]
    pub const fn holds_pod(&self) -> bool {
        matches!(self, Self::Permit((Verdict::Wait { .. }, _)))
    }

    /// Returns the decisions about waiting pods, if the hook can make any.
    pub const fn decisions(&mut self) -> Option<&mut Vec<Decision>> {
        match self {
            Self::Unreserve(decisions) | Self::Permit((_, decisions)) => Some(decisions),
            Self::PreEnqueue(_)
            | Self::SortKey(_)
            | Self::Reserve(_)
            | Self::PreBind(_)
            | Self::Bind(_)
            | Self::PostBind(_)
            | Self::Eligible(_)
            | Self::Victims(_)
            | Self::Choose(_)
            | Self::OfferDevices(_)
            | Self::ScoreDevices(_)
            | Self::PreferDevices(_)
            | Self::RebalanceSettings(_)
            | Self::Movable(_)
            | Self::ApproveMove(_) => None,
        }
    }
}
