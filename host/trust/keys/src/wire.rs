//! What commands ask masters about keys, and what they answer.

use orlop_join::follow::Report;
use orlop_pki::{Key, Kind, Revoked};
use serde::{Deserialize, Serialize};

/// GET gives a [`Listing`]; POST takes a [`Change`] and gives the listing after it.
pub const PATH: &str = "/orlop/v1/keys";
/// POST takes a [`Wish`] and gives an [`orlop_pki::Pair`].
pub const CREDENTIALS_PATH: &str = "/orlop/v1/keys/credentials";

/// Where a shared key is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// Trusted; it signs once all masters know it.
    Next,
    /// It signs.
    Signing,
    /// Trusted until it is retired.
    Former,
}

/// A key that all masters share, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shared {
    /// What it is for.
    pub kind: Kind,
    /// Where it is in its life.
    pub state: State,
    /// As in [`orlop_pki::Description`].
    pub id: String,
    /// The same.
    pub subject: String,
    /// The same.
    pub until: i64,
    /// Id of the CA above it, whose key no master has.
    pub root: Option<String>,
}

/// A master or a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// Of its node.
    pub name: String,
    /// Whether it is a master.
    pub master: bool,
    /// `None` where it never said anything: an earlier release, or Kubernetes' kubelet.
    pub report: Option<Report>,
}

/// All keys of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing {
    /// Of the keyring.
    pub generation: u64,
    /// By kind.
    pub shared: Vec<Shared>,
    /// Masters first.
    pub machines: Vec<Machine>,
    /// The oldest first.
    pub revoked: Vec<Revoked>,
}

impl Listing {
    /// The machines that have not come to a generation.
    pub fn behind(&self, generation: u64) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |it| it.report.as_ref().map_or(0, |it| it.generation) < generation)
    }
}

/// The first of some machines' names, for a message.
pub fn names<'a>(machines: impl Iterator<Item = &'a Machine>) -> String {
    let all: Vec<&str> = machines.map(|machine| machine.name.as_str()).collect();
    match all.split_at_checked(5) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => all.join(", "),
    }
}

/// What is done to the keyring by hand.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// See [`orlop_pki::Keyring::rotate`].
    Rotate {
        /// Which key.
        kind: Kind,
        /// A CA that the masters do not make themselves.
        key: Option<Key>,
    },
    /// See [`orlop_pki::Keyring::retire`].
    Retire {
        /// Which keys.
        kind: Kind,
        /// Also where something still depends on them.
        force: bool,
    },
    /// See [`orlop_pki::Keyring::revoke`].
    Revoke(Revoked),
    /// See [`orlop_pki::Keyring::renew`].
    Renew,
}

/// A certificate that is asked for, with a key that the master makes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Wish {
    /// The user.
    pub name: String,
    /// His groups.
    pub groups: Vec<String>,
    /// Names and addresses of a server; none for a user.
    pub hosts: Vec<String>,
    /// Its life: between ten minutes and a year.
    pub seconds: u64,
}
