//! Checks that the masters reach each other and have disk space. On a master's host this needs no API.

use crate::Report;
use crate::notes::Member;
use crate::probe::{ProbeResult, clock, is_unready, probe_tls};
use futures::future::join_all;
use orlop_join::master::Master;

/// Maximum lag of a master, in log entries.
const MAX_LAG: u64 = 5000;
/// The clock skew, in seconds, above which a warning and an error are reported. Beyond the second, certificates and
/// tokens may be refused.
const CLOCK_SKEW_LIMITS: (u64, u64) = (5, 60);

/// Checks a clock that is `ahead` seconds ahead of this host's.
pub(crate) fn check_clock(name: &str, ahead: i64, report: &mut Report) {
    let (seconds, direction) = (ahead.unsigned_abs(), if ahead > 0 { "ahead of" } else { "behind" });
    let (subject, cause) = (
        format!("node {name}"),
        format!("its clock is {seconds} s {direction} that of the host running this check"),
    );
    let remedy = "correct the wrong clock and keep it synchronized: `timedatectl set-ntp true`";
    if seconds > CLOCK_SKEW_LIMITS.1 {
        report.error(
            "clock-skew",
            &subject,
            &format!("{cause}; new certificates and tokens may be refused"),
            remedy,
        );
    } else if seconds > CLOCK_SKEW_LIMITS.0 {
        report.warning("clock-skew", &subject, &cause, remedy);
    }
}

/// Probes the ports of all voters. If the API is unavailable, their clocks are read here, at `api_port`.
pub(crate) async fn examine(voters: &[Member], api_port: u16, is_served: bool, report: &mut Report) {
    voters
        .iter()
        .filter(|member| member.lacks_room)
        .for_each(|member| crate::store::full(&member.name, report));
    report.mark_examined("free space of the store");
    if voters.len() < 2 {
        return;
    }
    if report.has(crate::addresses::CHANGED) {
        report
            .not_examined
            .push("quorum and ports of the masters, whose addresses may have changed".to_owned());
        return;
    }
    let look = async |member: &Member| {
        let host = member.address.rsplit_once(':').map_or("", |(host, _)| host);
        let api = format!("{host}:{api_port}");
        tokio::join!(probe_tls(&member.address), clock(&api), is_unready(&api))
    };
    let seen = join_all(voters.iter().map(look)).await;
    let there = seen.iter().filter(|(peer, ..)| *peer == ProbeResult::Open).count();
    for (Member { name, address, .. }, (peer, (api, ahead), is_unready)) in voters.iter().zip(seen) {
        let subject = format!("master {name}");
        // A master cannot be removed without a quorum.
        let replace = match is_served {
            true => format!(
                "; if it is permanently lost, run `orlop master remove {name}` and join another master"
            ),
            false => String::new(),
        };
        match (peer, api) {
            (ProbeResult::Unresponsive, _) => {
                let cause = format!(
                    "{address} accepts connections and does not respond: its process is paused or hangs"
                );
                let remedy = format!("resume it (`kill -CONT`), or restart it{replace}");
                report.error("master-unresponsive", &subject, &cause, &remedy);
            }
            (ProbeResult::Open, ProbeResult::Open) if is_unready => {
                if !report.findings.iter().any(|it| it.subject == subject) {
                    let cause = "it cannot read some stored objects, and /readyz fails";
                    report.error("master-not-ready", &subject, cause, "run `orlop doctor` there");
                }
            }
            (ProbeResult::Open, ProbeResult::Silent) => {
                let cause = format!("its port {api_port} does not respond, although {address} does");
                report.error(
                    "port-blocked",
                    &subject,
                    &cause,
                    &format!("open TCP {api_port} on all masters for all clients"),
                );
            }
            (ProbeResult::Open, _) => {}
            (ProbeResult::Silent, ProbeResult::Open | ProbeResult::Refused | ProbeResult::Unresponsive)
            | (ProbeResult::Refused, ProbeResult::Open) => {
                let cause =
                    format!("{address} cannot be reached, although the host responds on port {api_port}");
                report.error(
                    "port-blocked",
                    &subject,
                    &cause,
                    "open that TCP port between all masters, in both directions",
                );
            }
            (ProbeResult::Refused, _) => {
                let cause = format!("its host is up, but nothing is listening at {address}");
                report.error(
                    "master-down",
                    &subject,
                    &cause,
                    &format!("run `orlop doctor` there, and start it{replace}"),
                );
            }
            (ProbeResult::Silent, ProbeResult::Silent) => {
                let cause =
                    format!("nothing responds at {address}: its host is down, or unreachable from this one");
                report.error(
                    "master-down",
                    &subject,
                    &cause,
                    &format!("start the host, or fix the network; if it has a new address, run `orlop doctor` there{replace}"),
                );
            }
        }
        ahead.filter(|_| !is_served).inspect(|ahead| check_clock(name, *ahead, report));
    }
    if there * 2 <= voters.len() && !is_served {
        let cause = format!(
            "{there} of {} masters can be reached, and {} are needed: writes fail, but pods keep running",
            voters.len(),
            voters.len() / 2 + 1
        );
        let remedy = "bring the other masters back; only if they are permanently lost, run `orlop store recover` on a \
         remaining one, or `orlop backup restore`";
        report.error("quorum-lost", "the store", &cause, remedy);
    }
    report.mark_examined("quorum and ports of the masters");
}

/// Checks the leader's view of the other masters.
pub(crate) fn check(masters: &[Master], report: &mut Report) {
    for Master { name, role, lag, .. } in masters {
        let subject = format!("master {name}");
        if report.findings.iter().any(|finding| finding.subject == subject) {
            continue;
        }
        if role == "learner" {
            let remedy =
                format!("if it does not catch up, run `orlop doctor` there, or `orlop master remove {name}`");
            report.warning("master-behind", &subject, "it is joining, and has no vote yet", &remedy);
        } else if let Some(lag) = lag.filter(|lag| *lag > MAX_LAG) {
            let remedy = "run `orlop doctor` there: it may be down, or its disk or its link too slow";
            report.warning("master-behind", &subject, &format!("it is {lag} log entries behind"), remedy);
        }
    }
    if masters.len() == 2 {
        report.warning(
            "masters-two",
            "the store",
            "with two masters, the loss of either stops all writes",
            "add a third master",
        );
    }
}
