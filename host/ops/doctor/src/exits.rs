//! Why a node has exited with an error, and what to do about it.

use crate::notes::Run;
use crate::{HERE, Report};
use serde::{Deserialize, Serialize};

/// The class of an error with which a node exits. The kebab-case name is the code of the doctor's finding, and is stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    /// Another process listens on one of its ports.
    PortTaken,
    /// runc or iptables is not installed.
    ProgramMissing,
    /// Another process has locked the data directory.
    DataInUse,
    /// An incompatible release wrote the data directory.
    DataVersion,
    /// The store directory has files that Orlop did not write.
    DataForeign,
    /// No space or quota is left.
    DiskFull,
    /// An I/O error, or a read-only file system.
    DiskFailing,
    /// The store's files are corrupt.
    StoreDamaged,
    /// The store stopped while the master was running.
    StoreFailed,
    /// A master has no store.
    StoreMissing,
    /// The master is no longer a member of its cluster.
    MasterRemoved,
    /// A stored object cannot be decrypted.
    EncryptionKeyMissing,
    /// The node is more than one release from the cluster.
    VersionSkew,
    /// The clock differs too much from the cluster's.
    ClockSkew,
    /// The other masters cannot reach the peer port.
    PortBlocked,
    /// Joining was interrupted.
    JoinUnfinished,
    /// A Node or a member has the same name.
    JoinNameTaken,
    /// The token is missing, invalid, expired, or for another cluster or role.
    JoinToken,
    /// The external etcd does not respond.
    EtcdUnreachable,
    /// No master responds.
    ApiUnreachable,
    /// The CRI runtime does not respond.
    RuntimeUnreachable,
    /// A file that cannot be rebuilt is damaged or missing.
    FileDamaged,
    /// The flags contradict the data directory or the cluster.
    FlagsConflict,
    /// Any other error, and any code of a later release.
    #[serde(other)]
    NodeFailed,
}

/// An error message with its [`Code`], for errors that have no type of their own.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// Its class.
    pub code: Code,
    message: String,
}

pub(crate) const ADD_KEY: &str =
    "give this master an --encryption-provider-config with the keys of the other masters";

impl Code {
    /// An error of this class.
    pub fn error(self, message: impl Into<String>) -> Failure {
        Failure { code: self, message: message.into() }
    }

    /// As in findings, such as `store-missing`.
    #[must_use]
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }

    /// The inverse of [`Self::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        serde_json::from_value(name.into()).unwrap_or(Self::NodeFailed)
    }

    const fn remedy(self) -> &'static str {
        match self {
            Self::PortTaken => {
                "stop the process that has the port (`ss -ltnp` shows it), or choose another port"
            }
            Self::ProgramMissing => "install it, and start the node",
            Self::DataInUse => "stop that process, or give this node its own --data-dir",
            Self::DataVersion => "start the version that wrote the data directory, or a later one",
            Self::DataForeign => "move those files away, or choose another --data-dir",
            Self::DiskFull => "free some space on the disk of the data directory, and start the node",
            Self::DiskFailing => "see `dmesg`; repair or replace the disk, and start the node",
            Self::StoreDamaged => {
                "with other masters: run `orlop master remove NAME` and `kubectl delete node NAME` on one of them, then \
                 `orlop rejoin` here, which keeps the volumes; with only this master: `orlop backup restore`, or `orlop \
                 store recover` to keep what is still readable"
            }
            Self::StoreFailed => {
                "check the disk (`df`, `dmesg`), and start the node; it catches up, or reports that its store is damaged"
            }
            Self::StoreMissing => {
                "mount its disk or move the directory back; if it is lost, run `orlop master remove NAME` and `kubectl \
                 delete node NAME` on another master, then `orlop rejoin` here, which keeps the volumes; with only this \
                 master: `orlop backup restore`"
            }
            Self::MasterRemoved => {
                "run `kubectl delete node NAME` on a master, then `orlop rejoin` here, which keeps the volumes"
            }
            Self::EncryptionKeyMissing => ADD_KEY,
            Self::VersionSkew => "install a version that is at most one release from that of all other nodes",
            Self::ClockSkew => "set the clock (`timedatectl set-ntp true`), and start the node",
            Self::PortBlocked => "open that port between all masters",
            Self::JoinUnfinished => "start it again with --join and --token, or run `orlop rejoin`",
            Self::JoinNameTaken => {
                "choose another --node-name, or delete the old Node; for a master, run `orlop master remove NAME` first"
            }
            Self::JoinToken => {
                "create a token on a master of the right cluster (`orlop token create`; add --master for a master), and \
                 start the node with it or give it to `orlop rejoin`"
            }
            Self::EtcdUnreachable => "start etcd, or fix --etcd-servers and any firewall in between",
            Self::ApiUnreachable => {
                "check the master's address and that its port is open, and start the node"
            }
            Self::RuntimeUnreachable => "start the container runtime, or choose another with --runtime",
            Self::FileDamaged => "follow the advice in the cause, and start the node",
            Self::FlagsConflict => {
                "change the flags as the cause says (with a package, in /etc/orlop/orlop.env), and start the node"
            }
            Self::NodeFailed => "fix the cause, and start the node",
        }
    }
}

/// Reports why the node is not running.
pub(crate) fn explain(run: &Run, report: &mut Report) {
    let Some(error) = &run.error else {
        let cause = "Orlop does not run on the data directory; it was stopped or killed, and did not exit with an error. \
             Its containers keep running, unless `orlop stop` or a reboot has stopped them";
        let remedy = "`systemctl start orlop-server` or `orlop-agent`; if nobody stopped it, look for the OOM killer in `dmesg`";
        return report.error("node-stopped", HERE, cause, remedy);
    };
    // Release 0.1 recorded no code.
    let code = run.code.unwrap_or(Code::NodeFailed);
    // If the problem persists, a live check has reported it in more detail.
    if !report.has(&code.name()) {
        report.error(&code.name(), HERE, &format!("the node has exited: {error}"), code.remedy());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_depends_on_the_code_and_not_on_the_message() {
        for (code, expected) in [(Some(Code::StoreMissing), "store-missing"), (None, "node-failed")] {
            let run =
                Run { error: Some("/srv/is corrupt: cannot listen on".to_owned()), code, ..Run::default() };
            let mut report = Report::default();
            explain(&run, &mut report);
            assert_eq!(report.findings[0].code, expected);
        }
        assert_eq!(Code::from_name("port-blocked"), Code::PortBlocked);
        assert_eq!(Code::from_name("of-a-later-release"), Code::NodeFailed);
    }
}
