//! A planner that favours short jobs. The first group that does not fit gets a reservation, and later groups start if they
//! do not delay it. This is known as EASY backfilling.

use orlop_sdk::planner::{
    CANNOT_FIT, Cluster, DAY, Group, GroupId, Host, MAX_STATUSES, Plan, Planner, Status, Step, Time,
};
use orlop_sdk::serde_json::{self, Value};

/// The planner.
pub struct Backfill {
    /// How many groups behind the reservation are tried in a pass.
    depth: u64,
}

/// The time at which a group would have ended if it had started at once. Short groups go first, but no group is overtaken
/// by one that arrives after this time.
fn rank(group: &Group) -> Time {
    group.submitted + group.time_limit.unwrap_or(DAY)
}

impl Planner for Backfill {
    fn new(config: &[u8]) -> Result<Self, String> {
        let config: Value = serde_json::from_slice(config).map_err(|error| error.to_string())?;
        Ok(Self { depth: config["depth"].as_u64().unwrap_or(100) })
    }

    async fn plan(&mut self, cluster: &Cluster, host: &Host) -> Plan {
        let mut waiting: Vec<&Group> = cluster.waiting.values().collect();
        // Pods that replace the lost pods of a running gang go first, or the host evicts that gang.
        waiting.sort_by_key(|group| (group.completes.is_none(), rank(group)));

        let (mut started, mut statuses, mut position) = (Vec::new(), Vec::new(), 0);
        for group in waiting {
            if position > 0 {
                // The host starts it only if it leaves room for the reservation, or ends before that begins.
                let is_tried = u64::from(position) <= self.depth;
                if is_tried && host.take(Step::Start { group: group.id, until: None }).await.is_ok() {
                    continue;
                }
                position += 1;
                let message = "another job is first in the queue".to_owned();
                statuses.push(Status { position: Some(position), ..status(group, "Priority", message) });
                continue;
            }
            let Err(message) = host.take(Step::Start { group: group.id, until: None }).await else {
                started.push(group);
                continue;
            };
            // A group that can never fit must not block the others.
            if let Err(message) = host.ask(Step::Check { group: group.id }).await {
                statuses.push(status(group, CANNOT_FIT, message));
                continue;
            }
            position = 1;
            let expected_start = reserve(cluster, host, group.id, &started).await;
            statuses.push(Status {
                position: Some(1),
                expected_start,
                ..status(group, "Resources", message)
            });
        }
        statuses.truncate(if cluster.report { MAX_STATUSES } else { 0 });
        Plan { statuses, ..Plan::default() }
    }
}

/// Reserves capacity at the earliest deadline of a running group after which `group` fits, and returns that time.
async fn reserve(cluster: &Cluster, host: &Host, group: GroupId, started: &[&Group]) -> Option<Time> {
    let running = cluster.running.values().filter_map(|running| running.deadline);
    let starting = started.iter().filter_map(|started| Some(cluster.now + started.time_limit?));
    let mut deadlines: Vec<Time> = running.chain(starting).collect();
    deadlines.sort_unstable();
    let (mut low, mut high) = (0, deadlines.len());
    while low < high {
        let middle = low.midpoint(high);
        match host.ask(Step::Reserve { group, at: Some(deadlines[middle]), without: Vec::new() }).await {
            Ok(()) => high = middle,
            Err(_) => low = middle + 1,
        }
    }
    let at = deadlines.get(low).copied();
    // If no deadline is late enough, it waits for groups without a time limit.
    let others = cluster.running.keys().copied().chain(started.iter().map(|started| started.id));
    let without = if at.is_some() { Vec::new() } else { others.collect() };
    host.take(Step::Reserve { group, at, without }).await.ok().and(at)
}

fn status(group: &Group, reason: &str, message: String) -> Status {
    Status { group: group.id, reason: reason.to_owned(), message, ..Status::default() }
}

orlop_sdk::export_planner!(Backfill);

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::planner::HOUR;

    #[test]
    fn a_long_job_is_overtaken_only_for_as_long_as_its_time_limit() {
        let group = |submitted, limit| Group { submitted, time_limit: Some(limit), ..Group::default() };
        let long = rank(&group(0, 8 * HOUR));
        assert!(rank(&group(HOUR, HOUR)) < long);
        assert!(rank(&group(8 * HOUR, 1)) > long);
    }
}
