//! The users of a Secret, and the verification of their passwords.

use super::crypt::{Hash, sha256};
use crate::secrets::Content;
use arc_swap::ArcSwapOption;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderValue;
use orlop_apimachinery::Object;
use orlop_types::core::v1::Secret;
use orlop_types::decode_or_warn;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// htpasswd's own limit.
const MAX_PASSWORD_BYTES: usize = 255;
const MAX_HEADER_BYTES: usize = 1024;
/// How long a request waits for its turn to be verified.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a password could not be verified. The client gets status 503 and may retry.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{}", self.response_body().trim_end())]
pub(super) enum VerifyError {
    Busy,
    NoUsers,
}

impl VerifyError {
    pub(super) const fn response_body(self) -> &'static str {
        match self {
            Self::Busy => "too many passwords are being verified; try again\n",
            Self::NoUsers => "the Secret with the passwords is missing or has no usable entry\n",
        }
    }
}

/// Hashing gets at most a quarter of the CPUs, or one.
static HASHING: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(std::thread::available_parallelism().map_or(1, |cpus| (cpus.get() / 4).max(1)))
});

/// The values of `auth-secret-type`.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// The key `auth` holds an htpasswd file.
    File,
    /// Each key is a user, and its value a hash.
    Map,
}

struct User {
    hash: Hash,
    /// A salted digest of the password that was last accepted. Clients send it with every request.
    accepted: Mutex<Option<Vec<u8>>>,
}

#[derive(Default)]
struct Users {
    by_name: HashMap<Vec<u8>, Arc<User>>,
    unusable: usize,
}

impl Users {
    fn new<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut users = Self::default();
        for (name, rest) in entries {
            // A comment may follow the hash.
            match rest.split(':').next().and_then(|hash| Hash::parse(hash.trim())) {
                Some(hash) => {
                    let user = Arc::new(User { hash, accepted: Mutex::default() });
                    users.by_name.entry(name.into()).or_insert(user);
                }
                None => users.unusable += 1,
            }
        }
        users
    }

    fn of_file(file: &str) -> Self {
        let lines = file.trim_start_matches('\u{feff}').lines().map(str::trim);
        let entries = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self::new(entries.map(|line| line.split_once(':').unwrap_or((line, ""))))
    }
}

/// The users of one Secret. Unlike a certificate, they are gone as soon as the Secret is deleted or damaged.
#[derive(Default)]
pub(crate) struct Passwords {
    file: ArcSwapOption<Users>,
    map: ArcSwapOption<Users>,
    /// Stays set, so that a node that was disconnected can still learn that the users are gone.
    had_users: AtomicBool,
    /// One verification at a time, so that guesses for one Secret delay others by one hash at most.
    queue: Arc<tokio::sync::Mutex<()>>,
}

impl Content for Passwords {
    fn update(&self, secret: Option<&Object>) {
        // An unreadable Secret has no users, so nobody is authenticated.
        let secret = secret.and_then(decode_or_warn::<Secret>);
        let entries = secret.iter().flat_map(|secret| secret.data.iter().flatten());
        let data: HashMap<_, _> =
            entries.map(|(key, value)| (key.as_str(), String::from_utf8_lossy(&value.0))).collect();

        let file = Users::of_file(data.get("auth").map_or("", |file| file));
        let map = Users::new(data.iter().map(|(name, hash)| (*name, &**hash)));

        self.had_users.fetch_or(!file.by_name.is_empty() || !map.by_name.is_empty(), Ordering::Relaxed);
        self.file.store(Some(Arc::new(file)));
        self.map.store(Some(Arc::new(map)));
    }

    fn is_needed(&self) -> bool {
        self.had_users.load(Ordering::Relaxed)
    }
}

/// The user and password of an `Authorization` header.
fn credentials(header: &HeaderValue) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) =
        header.to_str().ok().filter(|text| text.len() <= MAX_HEADER_BYTES)?.split_once(' ')?;
    let mut name = STANDARD_NO_PAD.decode(encoded.trim().trim_end_matches('=')).ok()?;
    let password = name.split_off(name.iter().position(|byte| *byte == b':')? + 1);
    name.pop();
    (scheme.eq_ignore_ascii_case("basic") && password.len() <= MAX_PASSWORD_BYTES).then_some((name, password))
}

impl Passwords {
    fn users(&self, format: Format) -> Option<Arc<Users>> {
        match format {
            Format::File => self.file.load_full(),
            Format::Map => self.map.load_full(),
        }
    }

    /// Describes what is wrong with the Secret, without revealing its contents.
    pub(crate) fn problem(&self, format: Format) -> Option<String> {
        let users = self.users(format)?;
        match (users.unusable, format) {
            (0, _) if !users.by_name.is_empty() => None,
            (0, Format::File) => Some("has no htpasswd file in its key auth".to_owned()),
            (0, Format::Map) => Some("has no keys".to_owned()),
            (count, _) => Some(format!(
                "has an unsupported or too expensive hash for {count} of its users; create them with htpasswd -B"
            )),
        }
    }

    /// Returns whether the header has a valid password.
    pub(super) async fn verify(
        &self,
        format: Format,
        header: Option<&HeaderValue>,
    ) -> Result<bool, VerifyError> {
        static SALT: LazyLock<[u8; 16]> = LazyLock::new(rand::random);
        let users =
            self.users(format).filter(|users| !users.by_name.is_empty()).ok_or(VerifyError::NoUsers)?;
        let Some((name, password)) = header.and_then(credentials) else { return Ok(false) };
        let Some(user) = users.by_name.get(&name).cloned() else { return Ok(false) };
        let digest = Some(sha256(&[&SALT[..], &password[..]].concat()));
        if *user.accepted.lock() == digest {
            return Ok(true);
        }
        let deadline = tokio::time::Instant::now() + QUEUE_TIMEOUT;
        let turn = tokio::time::timeout_at(deadline, self.queue.clone().lock_owned())
            .await
            .map_err(|_| VerifyError::Busy)?;
        // A browser sends the first requests of a page all at once.
        if *user.accepted.lock() == digest {
            return Ok(true);
        }
        let permit = tokio::time::timeout_at(deadline, HASHING.acquire())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or(VerifyError::Busy)?;
        let verify = move || {
            // Held until the work ends, even if the client has left.
            let _held = (turn, permit);
            let is_valid = user.hash.verify(&password);
            if is_valid {
                *user.accepted.lock() = digest;
            }
            is_valid
        };
        tokio::task::spawn_blocking(verify).await.map_err(|_| VerifyError::Busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn files_may_have_comments_and_windows_line_ends() {
        let users = Users::of_file(
            "\u{feff}# users\r\nann:{PLAIN}a:Ann\r\n\r\nbob:plaintext\nann:{PLAIN}b\nnonsense",
        );
        assert_eq!((users.by_name.len(), users.unusable), (1, 2));
        assert!(users.by_name[&b"ann"[..]].hash.verify(b"a"));
    }

    proptest::proptest! {
        #[test]
        fn any_password_is_read_from_the_header(name in "[^:]{0,9}", password in "(?s).{0,20}", other in "[ -~]{0,20}") {
            let header = format!("bAsIc {}", STANDARD.encode(format!("{name}:{password}")));
            assert_eq!(credentials(&header.parse().unwrap()), Some((name.into_bytes(), password.clone().into_bytes())));
            credentials(&format!("Basic {other}").parse().unwrap());
            Users::of_file(&password);
        }
    }
}
