//! The requests and responses of the keys API.

use orlop_join::follow::Report;
use orlop_pki::{Key, Kind, Revoked};
use serde::{Deserialize, Serialize};

/// GET returns a [`Listing`]. POST takes a [`Change`] and returns the resulting listing.
pub const PATH: &str = "/orlop/v1/keys";
/// POST takes a [`CredentialsRequest`] and returns an [`orlop_pki::Pair`].
pub const CREDENTIALS_PATH: &str = "/orlop/v1/keys/credentials";

/// The lifecycle state of a shared key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// Trusted. It starts signing once all masters have it.
    Next,
    /// In use for signing.
    Signing,
    /// Trusted until it is retired.
    Former,
}

/// A key that all masters share, without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shared {
    /// The key's purpose.
    pub kind: Kind,
    /// The key's lifecycle state.
    pub state: State,
    /// As in [`orlop_pki::Description`].
    pub id: String,
    /// As in [`orlop_pki::Description`].
    pub subject: String,
    /// As in [`orlop_pki::Description`].
    pub until: i64,
    /// The ID of the parent CA, whose key no master has.
    pub root: Option<String>,
}

/// A master or a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// The node name.
    pub name: String,
    /// Whether it is a master.
    pub master: bool,
    /// `None` if the node has never reported, for example because it runs Kubernetes' kubelet.
    pub report: Option<Report>,
}

/// All keys of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing {
    /// The keyring's generation.
    pub generation: u64,
    /// The shared keys, ordered by kind.
    pub shared: Vec<Shared>,
    /// All nodes, masters first.
    pub machines: Vec<Machine>,
    /// Revocations, oldest first.
    pub revoked: Vec<Revoked>,
}

impl Listing {
    /// Returns the nodes that have not reached `generation`.
    pub fn behind(&self, generation: u64) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |it| it.report.as_ref().map_or(0, |it| it.generation) < generation)
    }
}

/// Formats the first few node names for a message.
pub fn names<'a>(machines: impl Iterator<Item = &'a Machine>) -> String {
    let all: Vec<&str> = machines.map(|machine| machine.name.as_str()).collect();
    match all.split_at_checked(5) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => all.join(", "),
    }
}

/// A manual change to the keyring.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// See [`orlop_pki::Keyring::rotate`].
    Rotate {
        /// Which key.
        kind: Kind,
        /// An externally created CA to use instead of generating one.
        key: Option<Key>,
    },
    /// See [`orlop_pki::Keyring::retire`].
    Retire {
        /// Which keys.
        kind: Kind,
        /// Retire the keys even if something still depends on them.
        force: bool,
    },
    /// See [`orlop_pki::Keyring::revoke`].
    Revoke(Revoked),
    /// See [`orlop_pki::Keyring::revoke_user`].
    RevokeUser(String),
    /// See [`orlop_pki::Keyring::renew`].
    Renew,
}

/// A request for a certificate, whose key the master generates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CredentialsRequest {
    /// The user.
    pub name: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The DNS names and addresses of a server. Empty for a user.
    pub hosts: Vec<String>,
    /// The lifetime, between ten minutes and a year.
    pub seconds: u64,
}
