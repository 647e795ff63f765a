//! Whether the masters reach each other and have room; from a master's machine this needs no API.

use crate::Report;
use crate::notes::Member;
use crate::probe::{Knock, clock, is_unready, knock_tls};
use futures::future::join_all;
use orlop_join::master::Master;

/// Log entries by which a master may be behind.
const BEHIND: u64 = 5000;
/// Seconds by which clocks may differ without a word; and with which certificates and tokens are still taken.
const CLOCKS: (u64, u64) = (5, 60);

/// Judges a clock that is so many seconds ahead of ours.
pub(crate) fn judge_clock(name: &str, ahead: i64, report: &mut Report) {
    let (seconds, direction) = (ahead.unsigned_abs(), if ahead > 0 { "ahead of" } else { "behind" });
    let (subject, cause) = (
        format!("node {name}"),
        format!("its clock is {seconds} s {direction} that of the machine that looks"),
    );
    let remedy = "set the one that is wrong, and keep it right: `timedatectl set-ntp true`";
    if seconds > CLOCKS.1 {
        report.error(
            "clock-skew",
            &subject,
            &format!("{cause}; new certificates and tokens may be refused"),
            remedy,
        );
    } else if seconds > CLOCKS.0 {
        report.warning("clock-skew", &subject, &cause, remedy);
    }
}

/// Knocks at the ports of all that vote. Without the API their clocks are read here, at `api_port`.
pub(crate) async fn examine(voters: &[Member], api_port: u16, is_served: bool, report: &mut Report) {
    voters
        .iter()
        .filter(|member| member.lacks_room)
        .for_each(|member| crate::store::full(&member.name, report));
    report.looked_at("room of the store");
    if voters.len() < 2 {
        return;
    }
    let look = async |member: &Member| {
        let host = member.address.rsplit_once(':').map_or("", |(host, _)| host);
        let api = format!("{host}:{api_port}");
        tokio::join!(knock_tls(&member.address), clock(&api), is_unready(&api))
    };
    let seen = join_all(voters.iter().map(look)).await;
    let there = seen.iter().filter(|(peer, ..)| *peer == Knock::Open).count();
    for (Member { name, address, .. }, (peer, (api, ahead), is_unready)) in voters.iter().zip(seen) {
        let subject = format!("master {name}");
        let replace =
            format!("if it is lost for good, run `orlop master remove {name}` and join another master");
        match (peer, api) {
            (Knock::Unresponsive, _) => {
                let cause = format!(
                    "{address} accepts connections and does not respond: its process is paused or hangs"
                );
                let remedy = format!("resume it (`kill -CONT`), or restart it; {replace}");
                report.error("master-unresponsive", &subject, &cause, &remedy);
            }
            (Knock::Open, Knock::Open) if is_unready => {
                if !report.findings.iter().any(|it| it.subject == subject) {
                    let cause = "it cannot read some stored objects, and /readyz fails";
                    report.error("master-not-ready", &subject, cause, "run `orlop doctor` there");
                }
            }
            (Knock::Open, Knock::Silent) => {
                let cause = format!("its port {api_port} gives no answer, though {address} does");
                report.error(
                    "port-blocked",
                    &subject,
                    &cause,
                    &format!("open TCP {api_port} of all masters for everybody"),
                );
            }
            (Knock::Open, _) => {}
            (Knock::Silent, Knock::Open | Knock::Refused | Knock::Unresponsive)
            | (Knock::Refused, Knock::Open) => {
                let cause =
                    format!("{address} cannot be reached, though the machine answers at port {api_port}");
                report.error(
                    "port-blocked",
                    &subject,
                    &cause,
                    "open that TCP port between all masters, in both directions",
                );
            }
            (Knock::Refused, _) => {
                let cause = format!("its machine is on, and nobody listens at {address}");
                report.error(
                    "master-down",
                    &subject,
                    &cause,
                    &format!("run `orlop doctor` there, and start it; {replace}"),
                );
            }
            (Knock::Silent, Knock::Silent) => {
                let cause =
                    format!("nothing answers at {address}: its machine is off, or cut off from this one");
                report.error(
                    "master-down",
                    &subject,
                    &cause,
                    &format!("switch it on, or mend the network; {replace}"),
                );
            }
        }
        ahead.filter(|_| !is_served).inspect(|ahead| judge_clock(name, *ahead, report));
    }
    if there * 2 <= voters.len() && !is_served {
        let cause = format!(
            "{there} of {} masters can be reached, and {} are needed: nothing is written; pods run on",
            voters.len(),
            voters.len() / 2 + 1
        );
        let remedy = "bring the others back; only if they are lost for good, `orlop store recover` on one that is left, or `orlop backup restore`";
        report.error("quorum-lost", "the store", &cause, remedy);
    }
    report.looked_at("quorum and ports of the masters");
}

/// What the leader knows of the others.
pub(crate) fn judge(masters: &[Master], report: &mut Report) {
    for Master { name, role, lag, .. } in masters {
        let subject = format!("master {name}");
        if report.findings.iter().any(|finding| finding.subject == subject) {
            continue;
        }
        if role == "learner" {
            let remedy =
                format!("if it does not catch up, run `orlop doctor` there, or `orlop master remove {name}`");
            report.warning("master-behind", &subject, "it is joining, and has no vote yet", &remedy);
        } else if let Some(lag) = lag.filter(|lag| *lag > BEHIND) {
            let remedy = "run `orlop doctor` there: it may be down, or its disk or its link too slow";
            report.warning("master-behind", &subject, &format!("it lacks {lag} entries of the log"), remedy);
        }
    }
    if masters.len() == 2 {
        report.warning(
            "masters-two",
            "the store",
            "with two masters, the loss of either stops all writes",
            "add a third",
        );
    }
}
