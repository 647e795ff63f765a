//! Finds the reason in the scheduler's message, which is all that a user has who cannot list devices and their holders.

use crate::problem::{Diagnosis, Kind};
use orlop_devices::{Cause, Unsatisfied};

/// Precedes the reason of a node, and follows the number of such nodes.
const REJECTION: &str = " cannot allocate all claims (";

/// Classifies the text of an [`Unsatisfied`] or a [`orlop_devices::DemandError`], or a reason about an allocated claim.
pub(crate) fn kind(text: &str) -> Option<Kind> {
    use Cause::{Consumed, InUse, NoDevices, NoMatch, Tainted, TooFew, TooSmall};
    let causes = [NoDevices, NoMatch, TooFew, TooSmall, Tainted, InUse, Consumed];
    let reasons = [
        Unsatisfied::Together,
        Unsatisfied::Constraint(String::new()),
        Unsatisfied::TooManyDevices,
        Unsatisfied::TooExpensive,
    ];
    let fragments = [
        ("a pool of the driver ", Kind::Pool),
        (": selector #", Kind::Selector),
        (": device class ", Kind::NoClass),
        ("resourceclaim not available on the node", Kind::OtherNodes),
        ("resourceclaim in use", Kind::InUse),
        ("exceeds the claim limit", Kind::TooFew),
    ];
    let known = causes.map(|it| (it.to_string(), Kind::from(it))).into_iter();
    let known = known.chain(reasons.iter().map(|it| (it.to_string(), it.into())));
    let known = known.chain(fragments.map(|(fragment, kind)| (fragment.to_owned(), kind)));
    known.filter(|(fragment, _)| text.contains(fragment)).map(|(_, kind)| kind).max()
}

/// Reads a message such as `0/3 nodes are available: 2 cannot allocate all claims (…), 1 Insufficient cpu.`
pub(crate) fn diagnose(message: &str) -> Option<Diagnosis> {
    let message = message.split(" preemption: ").next()?.split(" no new claims to deallocate").next()?;
    let (head, reasons) = message.split_once(" nodes are available: ").unwrap_or(("", message));
    if !reasons.contains(REJECTION) {
        return Some((kind(reasons)?, reasons.trim_end_matches('.').to_owned()));
    }
    let last_number = |text: &str| text.rsplit([' ', '/']).next()?.parse::<u32>().ok().map(u64::from);
    let (mut rejected, mut best) = (0, None);
    for (before, after) in reasons.split(REJECTION).zip(reasons.split(REJECTION).skip(1)) {
        let reason = after.split(')').next()?;
        rejected += last_number(before).unwrap_or(0);
        best = best.max(kind(reason).map(|kind| (kind, reason)));
    }
    let (kind, reason) = best?;
    if kind < Kind::OtherNodes && last_number(head) != Some(rejected) {
        // The nodes that an earlier plugin rejected were not searched for devices.
        return Some((Kind::OtherNodes, format!("the nodes that otherwise fit lack the devices ({reason})")));
    }
    Some((kind, reason.to_owned()))
}
