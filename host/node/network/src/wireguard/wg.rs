//! Reads and configures a device with `wg`, which works with both the kernel's WireGuard and `wireguard-go`.

use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// `wg` waits forever for a `wireguard-go` that hangs, and pods wait for this thread.
const TIMEOUT: Duration = Duration::from_secs(10);
/// WireGuard discards a session this many seconds after its handshake: `REJECT_AFTER_TIME`.
const SESSION_SECONDS: i64 = 180;

/// A public key in canonical base64, so that `wg` accepts it and prints it unchanged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey(String);

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [head @ .., last, b'='] = text.as_bytes() else { return None };
        let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        // The last character holds only four bits.
        let is_valid = head.len() == 42 && head.iter().all(is_base64) && b"AEIMQUYcgkosw048".contains(last);
        is_valid.then(|| Self(text.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The settings of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PeerConfig {
    /// `None` waits for the peer to connect.
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) allowed_ips: BTreeSet<IpNet>,
    /// In seconds; 0 sends no keepalives.
    pub(super) keepalive: u16,
}

/// A peer of an existing device.
#[derive(Debug)]
pub(super) struct PeerState {
    pub(super) config: PeerConfig,
    /// In seconds since the Unix epoch.
    pub(super) last_handshake: i64,
    pub(super) sent_bytes: u64,
}

impl PeerState {
    pub(super) const fn has_session(&self, now: i64) -> bool {
        now - self.last_handshake <= SESSION_SECONDS
    }
}

/// The output of `wg show DEVICE dump`, without the private key.
#[derive(Debug, Default)]
pub(super) struct Dump {
    pub(super) public_key: Option<PublicKey>,
    pub(super) port: u16,
    pub(super) peers: BTreeMap<PublicKey, PeerState>,
}

impl Dump {
    fn parse(text: &str) -> Self {
        let mut dump = Self::default();
        for line in text.lines() {
            match line.split('\t').collect::<Vec<_>>()[..] {
                [_, key, port, _] => {
                    (dump.public_key, dump.port) = (PublicKey::parse(key), port.parse().unwrap_or(0))
                }
                [key, _, endpoint, allowed, handshake, _, sent, keepalive] => {
                    let config = PeerConfig {
                        endpoint: endpoint.parse().ok(),
                        allowed_ips: allowed.split(',').filter_map(|cidr| cidr.parse().ok()).collect(),
                        keepalive: keepalive.parse().unwrap_or(0),
                    };
                    let (last_handshake, sent_bytes) =
                        (handshake.parse().unwrap_or(0), sent.parse().unwrap_or(0));
                    dump.peers.extend(PublicKey::parse(key).zip(Some(PeerState {
                        config,
                        last_handshake,
                        sent_bytes,
                    })));
                }
                _ => {}
            }
        }
        dump
    }
}

/// A program failed. The error has neither its input nor its standard output, which can contain the private key.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("cannot run `{0}`")]
    Start(&'static str, #[source] std::io::Error),
    #[error("`{0}` failed: {1}")]
    Failed(&'static str, String),
}

pub(super) async fn run(program: &'static str, args: &[&str], input: &str) -> Result<String, CommandError> {
    let mut command = Command::new(program);
    // With these variables, wireguard-go would keep its output open, or stay in the foreground.
    command.args(args).env_remove("LOG_LEVEL").env_remove("WG_PROCESS_FOREGROUND").env_remove("ORLOP_TOKEN");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // In its own process group, wireguard-go survives a Ctrl-C for this process.
    command.process_group(0).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, async {
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the program exits early, its exit code reports the cause.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    });
    let output = output.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let output = output.map_err(|source| CommandError::Start(program, source))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    // wireguard-go always prints a banner in a box.
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = stderr.lines().find(|line| line.starts_with(char::is_alphabetic));
    Err(CommandError::Failed(program, message.map_or_else(|| output.status.to_string(), str::to_owned)))
}

pub(super) async fn dump(device: &str) -> Result<Dump, CommandError> {
    Ok(Dump::parse(&run("wg", &["show", device, "dump"], "").await?))
}

/// Adds or updates peers, and removes those without settings.
pub(super) async fn set_peers(
    device: &str,
    peers: impl Iterator<Item = (&PublicKey, Option<PeerConfig>)>,
) -> Result<(), CommandError> {
    let describe = |(PublicKey(key), config): (&PublicKey, Option<PeerConfig>)| {
        let Some(PeerConfig { endpoint, allowed_ips, keepalive }) = config else {
            return format!("peer {key} remove");
        };
        let allowed = allowed_ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let endpoint = endpoint.map(|address| format!(" endpoint {address}")).unwrap_or_default();
        format!("peer {key}{endpoint} allowed-ips {allowed} persistent-keepalive {keepalive}")
    };
    let peers: Vec<String> = peers.map(describe).collect();
    let args: Vec<&str> =
        ["set", device].into_iter().chain(peers.iter().flat_map(|peer| peer.split(' '))).collect();
    run("wg", &args, "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        /// One key that `wg` rejects would fail the whole batch of peers.
        #[test]
        fn a_key_is_accepted_only_if_wg_accepts_it(text in "[A-Za-z0-9+/]{41}[A-Za-z0-9+/=_-]{1,2}=") {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let is_valid = runtime.block_on(run("wg", &["pubkey"], &text)).is_ok();
            assert_eq!(PublicKey::parse(&text).is_some(), is_valid);
        }
    }
}
