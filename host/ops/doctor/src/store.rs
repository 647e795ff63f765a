//! The health of the store, as one master reports it.

use crate::Report;
use crate::exits::{ADD_KEY, Code};
use crate::notes::Rollback;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Where a master serves its [`StoreHealth`].
pub const PATH: &str = "/orlop/v1/store";
/// How long a rollback is reported.
const ROLLBACK_REPORTED_FOR: SignedDuration = SignedDuration::from_hours(24);

/// What a master knows about the store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoreHealth {
    /// The master that reports.
    pub master: String,
    /// Whether the store has just rejected a write for lack of space.
    pub is_full: bool,
    /// The masters whose disk is nearly full or whose quota is reached.
    pub full_masters: Vec<String>,
    /// Objects that this master cannot read.
    pub unreadable: Option<Unreadable>,
    /// The last rollback that this master has detected.
    pub rollback: Option<Rollback>,
}

/// Stored objects that a master cannot read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Unreadable {
    /// How many there are.
    pub count: usize,
    /// Whether an encryption key is missing.
    pub lacks_key: bool,
    /// The store's key of one of them, and the reason.
    pub example: String,
}

pub(crate) fn full(master: &str, report: &mut Report) {
    let subject = format!("master {master}");
    if !report.findings.iter().any(|it| it.code == "store-full" && it.subject == subject) {
        let cause = "its disk is nearly full or its quota is reached; writes fail with status 507 unless a majority of \
                     the masters has space";
        let remedy =
            "delete objects, free its disk, or raise its --store-quota; the alarm then clears by itself";
        report.error("store-full", &subject, cause, remedy);
    }
}

pub(crate) fn rolled_back(rollback: Option<Rollback>, now: Timestamp, report: &mut Report) {
    let Some(Rollback { from, to, at }) = rollback else { return };
    if now.duration_since(at) < ROLLBACK_REPORTED_FOR && !report.has("store-rolled-back") {
        let cause = format!(
            "at {at:.0} it was at revision {to}, although it had reached {from}: it was replaced by an older copy. Later \
             writes are lost, and clients that kept running may miss changes"
        );
        let remedy = "if you have the newer store, put it back; otherwise stop the masters and run `orlop store recover`, \
                      which makes all clients list again. This warning expires after 24 hours";
        report.warning("store-rolled-back", "the store", &cause, remedy);
    }
}

pub(crate) fn check(health: &StoreHealth, now: Timestamp, report: &mut Report) {
    health.full_masters.iter().for_each(|master| full(master, report));
    if health.is_full && !report.has("store-full") {
        let remedy = "delete objects or free the masters' disks; with an external etcd, defragment it and run `etcdctl alarm disarm`";
        report.error(
            "store-full",
            "the store",
            "it is out of space, and rejects writes with status 507",
            remedy,
        );
    }
    if let Some(Unreadable { count, lacks_key, example }) = &health.unreadable {
        let (code, remedy) = match lacks_key {
            true => (Code::EncryptionKeyMissing.name(), ADD_KEY),
            false => (
                "object-unreadable".to_owned(),
                "delete that key with etcdctl (`orlop store env`), and create the object again",
            ),
        };
        let cause = format!("unreadable objects: {count}; {example}");
        report.error(&code, &format!("master {}", health.master), &cause, remedy);
    }
    rolled_back(health.rollback, now, report);
    report.mark_examined("writes to the store");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(health: &StoreHealth, now: Timestamp) -> Vec<String> {
        let mut report = Report::default();
        check(health, now, &mut report);
        report.findings.iter().map(|it| format!("{} {}", it.code, it.subject)).collect()
    }

    #[test]
    fn each_problem_of_the_store_is_reported_once() {
        let (at, healthy) =
            (Timestamp::UNIX_EPOCH, StoreHealth { master: "m1".to_owned(), ..StoreHealth::default() });
        assert!(findings(&healthy, at).is_empty());
        let full = StoreHealth { is_full: true, ..healthy.clone() };
        assert_eq!(findings(&full, at), ["store-full the store"]);
        assert_eq!(
            findings(&StoreHealth { full_masters: vec!["m2".to_owned()], ..full }, at),
            ["store-full master m2"]
        );
        let unreadable = Some(Unreadable { lacks_key: true, ..Unreadable::default() });
        assert_eq!(
            findings(&StoreHealth { unreadable, ..healthy.clone() }, at),
            ["encryption-key-missing master m1"]
        );
        let old = StoreHealth { rollback: Some(Rollback { from: 9, to: 3, at }), ..healthy };
        assert_eq!(findings(&old, at), ["store-rolled-back the store"]);
        assert!(findings(&old, at + ROLLBACK_REPORTED_FOR).is_empty());
    }
}
