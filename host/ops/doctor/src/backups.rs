//! Reports backups that fail, are overdue, are not encrypted, or would be lost together with the cluster.

use crate::objects::{DAY, HOUR, age};
use crate::read::entry;
use crate::views::NodeHealth;
use crate::{Notice, Report};
use jiff::Timestamp;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;

/// The annotation in which a master says why it cannot take its own backups.
const LOCAL_PROBLEM: &str = "orlop.dev/backup-problem";
/// The label of a master's Node.
const MASTER: &str = "node-role.kubernetes.io/control-plane";
const SCHEDULE: &str = "the scheduled backup";

/// Checks the ConfigMap in which a schedule reports.
pub(crate) fn check_schedule(map: &ConfigMap, now: Timestamp, report: &mut Report) {
    check_overdue(map, now, report);

    let error = entry(map, "error");
    if !error.is_empty() {
        report.error("backup-failing", SCHEDULE, error, "fix that, and test it with `orlop backup create`");
    }

    if entry(map, "lacksKey") == "true" {
        report.error(
            "backup-unencrypted",
            SCHEDULE,
            &format!("anyone who can read {} gets the cluster's keys and all Secrets", entry(map, "place")),
            "set --backup-key to a file with a random key, and keep a copy outside the cluster; then delete the \
             earlier backups. To keep them in plain text, set --backup-unencrypted",
        );
    }
}

/// Checks the masters' own backups, in a cluster without a schedule.
pub(crate) fn check_local(nodes: &[NodeHealth], report: &mut Report) {
    let masters: Vec<_> = nodes.iter().filter(|node| node.label(MASTER).is_some()).collect();

    for master in &masters {
        if let Some(problem) = master.annotation(LOCAL_PROBLEM) {
            report.warning(
                "backup-failing",
                &format!("node {}", master.name()),
                &format!("it cannot keep a backup on its own disk: {problem}"),
                "fix that, or set --backup-to and --backup-key on every master",
            );
        }
    }

    let text = "the only backups are on the masters' own disks, in DATA_DIR/backups. A lost disk takes them along, and \
                they have no volumes. Set --backup-to and --backup-key on every master";
    if !masters.is_empty() {
        report.notes.push(Notice { code: "backups-only-local".to_owned(), text: text.to_owned() });
    }
}

/// Reports a schedule that has stopped without an error.
fn check_overdue(map: &ConfigMap, now: Timestamp, report: &mut Report) {
    let Some(since) = entry(map, "last").parse().ok().or_else(|| map.creation_timestamp()) else { return };
    let elapsed = age(since, now);

    let Ok(interval) = entry(map, "intervalSeconds").parse::<i64>() else { return };

    // The next backup may be running.
    if elapsed <= interval.saturating_add(interval.clamp(HOUR, DAY)) {
        return;
    }

    let cause = match entry(map, "last") {
        "" => format!("no backup has been taken since it was configured, {} h ago", elapsed / HOUR),
        last => format!("the last backup is from {last}, {} h ago", elapsed / HOUR),
    };
    let remedy = "start the supervisor, or set --backup-to on every master; if you have turned scheduled backups off, \
                  run `kubectl -n kube-system delete configmap orlop-backup`";
    report.error("backup-overdue", SCHEDULE, &cause, remedy);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn a_backup_is_overdue_after_its_interval_and_a_grace_period() {
        let now = "2030-02-01T00:00:00Z".parse().unwrap();

        for (data, is_overdue) in [
            (json!({"last": "2030-01-31T17:00:00Z", "intervalSeconds": "21600"}), false),
            (json!({"last": "2030-01-31T11:00:00Z", "intervalSeconds": "21600"}), true),
            (json!({"last": "2030-01-01T00:00:00Z", "intervalSeconds": "2678400"}), false),
            (json!({"intervalSeconds": "0"}), true),
        ] {
            let map = json!({"metadata": {"creationTimestamp": "2029-01-01T00:00:00Z"}, "data": data});
            let mut report = Report::default();
            check_schedule(&decoded(map), now, &mut report);
            assert_eq!(report.has("backup-overdue"), is_overdue, "{data}");
        }
    }
}
