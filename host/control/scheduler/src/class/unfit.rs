//! Explains why a class fits on no node, with Kubernetes' messages.

use orlop_responses::scheduling::AttemptFailure;

pub(crate) const NO_VICTIMS: &str = "No preemption victims found for incoming pod";
pub(crate) const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";

/// Why a class fits on no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfit {
    /// How many nodes there are.
    pub nodes: u32,
    /// Set if the class was rejected before any node was evaluated.
    pub rejected: Option<String>,
    /// The number of nodes per reason. A node may have several reasons.
    pub reasons: Vec<(String, u32)>,
    /// Nodes where evicting pods cannot help.
    pub unresolvable: u32,
    /// The other nodes, as a packed bit set over slots.
    pub resolvable: Vec<u64>,
    /// Whether the profile also tries to deallocate ResourceClaims, which the message then mentions.
    pub deallocates: bool,
    /// The events that may make the class schedulable.
    pub events: crate::framework::EventSet,
}

/// The outcome of a preemption attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Preemption {
    /// The profile has no plugin for it.
    Unavailable,
    /// The pod may not preempt others, for this reason.
    Ineligible(String),
    /// A node was found; the pod is nominated for it.
    Found,
    /// No node was found. Holds the number of nodes per reason.
    NotFound(Vec<(String, u32)>),
}

/// Limits the length of a plugin's text.
pub(crate) fn truncated(text: &str) -> String {
    const MAX_CHARS: usize = 1024;
    text.chars().take(MAX_CHARS).collect()
}

impl Preemption {
    /// Returns why it has failed, unless it cannot help on any node.
    pub(crate) fn failure(&self) -> Option<AttemptFailure> {
        let message = match self {
            Self::Unavailable | Self::Found => return None,
            Self::Ineligible(reason) => truncated(reason),
            Self::NotFound(reasons) => {
                let relevant = || reasons.iter().filter(|(reason, _)| reason != NOT_HELPFUL);
                if relevant().all(|(reason, _)| reason == NO_VICTIMS) {
                    return relevant().next().map(|_| AttemptFailure::NoVictims);
                }
                truncated(&histogram(relevant().cloned()))
            }
        };
        Some(AttemptFailure::PreemptionFailed { message })
    }
}

impl Unfit {
    /// The message of the condition and of the event, in Kubernetes' words.
    #[must_use]
    pub fn message(&self, preemption: &Preemption) -> String {
        let nodes = self.nodes;
        if nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let mut message = format!("0/{nodes} nodes are available:");
        if let Some(rejected) = &self.rejected {
            message.push_str(&format!(" {rejected}."));
        } else {
            message.push_str(&format!(" {}.", histogram(self.reasons.iter().cloned())));
        }
        let preemption = match preemption {
            Preemption::Found => return message,
            Preemption::Unavailable => None,
            Preemption::Ineligible(reason) => Some(format!("preemption: {reason}")),
            Preemption::NotFound(reasons) => {
                let reasons = histogram(reasons.iter().cloned());
                Some(format!("preemption: 0/{nodes} nodes are available: {reasons}."))
            }
        };
        let claims = self.deallocates.then(|| "no new claims to deallocate".to_owned());
        let tried: Vec<String> = claims.into_iter().chain(preemption).collect();
        if !tried.is_empty() {
            message.push_str(&format!(" {}", tried.join(", ")));
        }
        message
    }
}

fn histogram(reasons: impl Iterator<Item = (String, u32)>) -> String {
    let mut texts: Vec<String> = reasons.map(|(text, nodes)| format!("{nodes} {text}")).collect();
    texts.sort();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_omits_the_nodes_where_preemption_cannot_help() {
        let failure = |reasons: &[&str]| {
            Preemption::NotFound(reasons.iter().map(|reason| ((*reason).to_owned(), 2)).collect()).failure()
        };

        assert_eq!(failure(&[NOT_HELPFUL]), None);
        assert_eq!(failure(&[NO_VICTIMS, NOT_HELPFUL]), Some(AttemptFailure::NoVictims));

        let message = format!("2 Insufficient cpu, 2 {NO_VICTIMS}");
        assert_eq!(
            failure(&["Insufficient cpu", NO_VICTIMS, NOT_HELPFUL]),
            Some(AttemptFailure::PreemptionFailed { message })
        );
    }
    use crate::framework::EventSet;

    #[test]
    fn post_filter_outcomes_are_reported_in_one_sentence() {
        let mut unfit = Unfit {
            nodes: 3,
            rejected: None,
            reasons: vec![("Insufficient cpu".into(), 2), ("Too many pods".into(), 1)],
            unresolvable: 0,
            resolvable: Vec::new(),
            deallocates: true,
            events: EventSet::NONE,
        };
        let never = Preemption::Ineligible("not eligible due to preemptionPolicy=Never.".into());
        let filters = "0/3 nodes are available: 1 Too many pods, 2 Insufficient cpu.";
        let claims = "no new claims to deallocate";
        let preemption = "preemption: not eligible due to preemptionPolicy=Never.";
        assert_eq!(unfit.message(&never), format!("{filters} {claims}, {preemption}"));
        assert_eq!(unfit.message(&Preemption::Unavailable), format!("{filters} {claims}"));
        unfit.deallocates = false;
        assert_eq!(unfit.message(&never), format!("{filters} {preemption}"));
        assert_eq!(unfit.message(&Preemption::Unavailable), filters);
    }
}
