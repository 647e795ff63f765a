//! What the error means with which a node has ended.

use crate::{HERE, Report};

const JOIN_AGAIN: &str = "with other masters: `orlop master remove NAME` on one of them, then `orlop reset` here, remove the data \
    folder and join again; alone: `orlop backup restore`, or rescue what can be read by `orlop store snapshot save --offline`";
const NEW_TOKEN: &str = "make a token on a master of the right cluster (`orlop token create`, for a master with --master), \
    and start the node with it";

/// Code, words of which the error has one, and remedy. The first that fits counts.
const KNOWN: &[(&str, &[&str], &str)] = &[
    (
        "port-taken",
        &["cannot listen on"],
        "stop the process that has the port (`ss -ltnp` names it), or choose another port",
    ),
    ("program-missing", &["not found on the PATH"], "install it, and start the node"),
    ("data-in-use", &["is in use by"], "stop that process, or give this node a --data-dir of its own"),
    (
        "data-version",
        &["is of another version", "has format version"],
        "start the version that wrote the folder, and go one release at a time",
    ),
    (
        "data-foreign",
        &["was not made by this program"],
        "move those files away, or choose an empty --data-dir",
    ),
    (
        "disk-full",
        &["not enough space", "No space left", "Disk quota exceeded"],
        "free some space on the disk of the data folder, and start the node",
    ),
    (
        "disk-failing",
        &["Read-only file system", "Input/output error"],
        "see `dmesg`; mend or replace the disk, and start the node",
    ),
    ("store-damaged", &["is corrupt", "the store has stopped"], JOIN_AGAIN),
    ("store-missing", &["the store of this master is gone"], JOIN_AGAIN),
    ("master-removed", &["was removed from"], "`orlop reset`, remove the data folder, and join again"),
    (
        "encryption-key-missing",
        &["is encrypted with the key"],
        "give --encryption-provider-config a file that has this key",
    ),
    (
        "version-skew",
        &["one release apart"],
        "install a version that is at most one release from all other nodes'",
    ),
    (
        "clock-skew",
        &["this machine's clock is"],
        "set the clock (`timedatectl set-ntp true`), and start the node",
    ),
    ("port-blocked", &["the masters cannot reach this machine"], "open that port between all masters"),
    ("join-unfinished", &["has not finished joining"], "start it again with --join and a token"),
    (
        "join-name-taken",
        &["a node called", "there is a member named"],
        "choose another --node-name, or delete the old node",
    ),
    (
        "join-token",
        &[
            "this is no token",
            "does not know this token",
            "another cluster",
            "this token is for workers",
            "is in no cluster yet",
        ],
        NEW_TOKEN,
    ),
    (
        "etcd-unreachable",
        &["etcd gives no answer"],
        "start etcd, or mend --etcd-servers and the firewall on the way",
    ),
    (
        "api-unreachable",
        &["gives no answer"],
        "check the master's address and that its port is open, and start the node",
    ),
    (
        "runtime-unreachable",
        &["cannot use --runtime"],
        "start the container runtime, or name another by --runtime",
    ),
    ("file-damaged", &["is damaged", "without its other half"], "do as the cause says, and start the node"),
    (
        "flags-conflict",
        &["the cluster has", "--etcd-servers", "--etcd-prefix", "start it by `orlop"],
        "change the flags as the cause says (with a package in /etc/orlop/orlop.env), and start the node",
    ),
];

/// Says why the node does not run.
pub(crate) fn explain(error: Option<&str>, report: &mut Report) {
    let Some(error) = error else {
        let cause =
            "no node runs on the data folder; it was stopped or killed, and has not ended with an error";
        let remedy = "`systemctl start orlop-server` or `orlop-agent`; if nobody stopped it, look for the kernel's killer in `dmesg`";
        return report.error("node-stopped", HERE, cause, remedy);
    };
    let known = KNOWN.iter().find(|(_, words, _)| words.iter().any(|words| error.contains(words)));
    let (code, remedy) =
        known.map_or(("node-failed", "mend that, and start the node"), |(code, _, remedy)| (code, remedy));
    // What is still so was said with more detail.
    if !report.has(code) {
        report.error(code, HERE, &format!("the node has ended: {error}"), remedy);
    }
}
