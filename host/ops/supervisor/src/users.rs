//! Local users with a password and a second factor, stored as one file each in `users/`.
//!
//! The second factor is a TOTP code (RFC 6238) as authenticator apps generate it: six digits, valid for thirty seconds.

use crate::error::{Result, SupervisorError};
use crate::{directory, revocations};
use data_encoding::BASE32_NOPAD;
use ring::{hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

const ITERATIONS: u32 = if cfg!(test) { 10 } else { 600_000 };
const MIN_PASSWORD_CHARS: usize = 12;
/// The TOTP time step, in seconds.
const STEP: i64 = 30;

/// A user cannot be added, removed or verified. The operator must act.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    /// The user name is invalid.
    #[error("a user name must have at most 64 letters, digits and `._-@`, and start with a letter or digit")]
    InvalidName,
    /// A group name is empty or too long.
    #[error("a group name must have 1 to 64 bytes")]
    InvalidGroup,
    /// This group has built-in permissions.
    #[error("the group {0} bypasses RBAC; choose another group, and bind a role to it")]
    ReservedGroup(String),
    /// The password is too short or too long.
    #[error("a password must have {MIN_PASSWORD_CHARS} to 1024 characters")]
    PasswordLength,
    /// The user's file cannot be removed.
    #[error("cannot remove {name}; see `orlop supervisor user list`")]
    Remove {
        /// The user name.
        name: String,
        /// The cause.
        source: std::io::Error,
    },
    /// This user file has an invalid TOTP seed.
    #[error("{} is damaged", .0.display())]
    Damaged(PathBuf),
}

/// The stored format of a user.
#[derive(Serialize, Deserialize)]
struct User {
    groups: Vec<String>,
    /// The iteration count of PBKDF2 with HMAC-SHA256.
    iterations: u32,
    salt: String,
    hash: String,
    /// The TOTP seed, in base 32.
    seed: String,
}

impl orlop_record::Record for User {
    const FORMAT: u32 = 1;
}

fn file(data: &Path, name: &str) -> Result<PathBuf> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    if name.len() > 64 || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(plain) {
        return Err(UserError::InvalidName.into());
    }
    Ok(data.join("users").join(format!("{name}.json")))
}

fn iterations(count: u32) -> NonZeroU32 {
    NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN)
}

/// Validates a name and groups for [`set`], before the password is asked for.
///
/// # Errors
/// [`UserError`]
pub fn check(name: &str, groups: &[String]) -> Result<()> {
    file(Path::new(""), name)?;
    for group in groups {
        if !(1..=64).contains(&group.len()) {
            return Err(UserError::InvalidGroup.into());
        }
        let is_reserved = group.starts_with("system:") || group.starts_with(orlop_pki::STORE_GROUP);
        if is_reserved {
            return Err(UserError::ReservedGroup(group.clone()).into());
        }
    }
    Ok(())
}

/// Adds a user, or resets the password and second factor of an existing one. Returns the `otpauth:` link of the second
/// factor.
///
/// # Errors
/// Fails if the input is invalid or the file cannot be written.
pub fn set(data: &Path, name: &str, password: &str, groups: &[String]) -> Result<String> {
    check(name, groups)?;
    if password.chars().count() < MIN_PASSWORD_CHARS || password.len() > 1024 {
        return Err(UserError::PasswordLength.into());
    }
    let (salt, mut hash) = (crate::random::secret(), [0; 32]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        iterations(ITERATIONS),
        salt.as_bytes(),
        password.as_bytes(),
        &mut hash,
    );
    let seed = BASE32_NOPAD.encode(&rand::random::<[u8; 20]>());
    let link = format!("otpauth://totp/Orlop:{name}?issuer=Orlop&secret={seed}");
    let user = User { groups: groups.to_vec(), iterations: ITERATIONS, salt, hash: hex::encode(hash), seed };

    let path = file(data, name)?;
    let is_reset = path.exists();
    directory::write(&path, &user)?;
    if is_reset {
        revocations::request(data, name)?;
    }
    Ok(link)
}

/// Removes a user, and requests the revocation of the user's certificates.
///
/// # Errors
/// Fails if there is no such user.
pub fn remove(data: &Path, name: &str) -> Result<()> {
    std::fs::remove_file(file(data, name)?)
        .map_err(|source| UserError::Remove { name: name.to_owned(), source })?;
    revocations::request(data, name)
}

/// Lists the users and their groups.
///
/// # Errors
/// Fails if the data directory cannot be read.
pub fn list(data: &Path) -> Result<Vec<(String, Vec<String>)>> {
    std::fs::read_dir(data)
        .map_err(|source| SupervisorError::NotOnSupervisor { path: data.to_owned(), source })?;
    let mut all = Vec::new();
    for entry in std::fs::read_dir(data.join("users")).into_iter().flatten().flatten() {
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".json") {
            all.extend(directory::read::<User>(&entry.path())?.map(|user| (name.to_owned(), user.groups)));
        }
    }
    all.sort();
    Ok(all)
}

/// Returns a value that changes whenever the user is reset or recreated, or `None` if there is no such user.
pub(crate) fn stamp(data: &Path, name: &str) -> Option<String> {
    Some(directory::read::<User>(&file(data, name).ok()?).ok()??.salt)
}

fn code(seed: &[u8], step: i64) -> u32 {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, seed), &step.to_be_bytes());
    let at = usize::from(tag.as_ref().last().unwrap_or(&0) & 15);
    let secret = tag
        .as_ref()
        .get(at..)
        .and_then(|rest| rest.first_chunk())
        .map_or(0, |bytes| u32::from_be_bytes(*bytes));
    (secret & 0x7fff_ffff) % 1_000_000
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Unknown,
    WrongPassword,
    WrongCode,
    /// Both factors are correct. Holds the user's groups.
    Right(Vec<String>),
}

/// Verifies a password and a code. Blocks, and takes equally long for unknown users. Each code works only once, so
/// calls must not overlap.
pub(crate) fn verify(
    data: &Path,
    name: &str,
    password: &str,
    entered_code: &str,
    now: i64,
) -> Result<Verdict> {
    let path = file(data, name).ok();
    let user = path.as_deref().map(directory::read::<User>).transpose()?.flatten();
    let (count, salt, hash) =
        user.as_ref().map_or((ITERATIONS, "", "00"), |it| (it.iterations, &it.salt, &it.hash));
    let hash = hex::decode(hash).unwrap_or_default();
    let fits = pbkdf2::verify(
        pbkdf2::PBKDF2_HMAC_SHA256,
        iterations(count),
        salt.as_bytes(),
        password.as_bytes(),
        &hash,
    );
    let (Some(user), Some(path)) = (user, path) else { return Ok(Verdict::Unknown) };
    if fits.is_err() {
        return Ok(Verdict::WrongPassword);
    }
    // Use a separate file, because commands may replace or remove the user's file meanwhile.
    let used = path.with_extension("used");
    let last = last_used_step(&used, &user.salt, now)?;
    let seed = BASE32_NOPAD.decode(user.seed.as_bytes()).map_err(|_| UserError::Damaged(path.clone()))?;
    let entered_code: Option<u32> = entered_code.replace(' ', "").parse().ok();
    let Some(step) = (now / STEP - 1..=now / STEP + 1)
        .find(|step| *step > last && entered_code == Some(code(&seed, *step)))
    else {
        return Ok(Verdict::WrongCode);
    };
    mark_used(&used, &user.salt, step)?;
    Ok(Verdict::Right(user.groups))
}

/// The time step of the last accepted code. The file is the JSON array `[salt, step]`.
fn last_used_step(path: &Path, salt: &str, now: i64) -> Result<i64> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(0),
        bytes => bytes.map_err(SupervisorError::file("read", path))?,
    };
    match serde_json::from_slice::<(String, i64)>(&bytes) {
        Ok((own, step)) => Ok(if own == salt { step } else { 0 }),
        // Any code that is valid now may have been used. Later ones work again.
        Err(_) => mark_used(path, salt, now / STEP + 1).map(|()| now / STEP + 1),
    }
}

fn mark_used(path: &Path, salt: &str, step: i64) -> Result<()> {
    orlop_durable::write(path, serde_json::to_vec(&(salt, step))?, orlop_durable::PRIVATE)
        .map_err(SupervisorError::file("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_the_rfc_test_vectors() {
        let at = |time: i64| code(b"12345678901234567890", time / STEP);
        assert_eq!([59, 1_111_111_109, 20_000_000_000].map(at), [287_082, 81_804, 353_130]);
    }

    #[test]
    fn both_factors_are_required_and_a_code_works_once() {
        let (dir, password, groups) =
            (tempfile::tempdir().unwrap(), "long enough to count", vec!["ops".to_owned()]);
        let link = set(dir.path(), "ada", password, &groups).unwrap();
        let seed = BASE32_NOPAD.decode(link.rsplit('=').next().unwrap().as_bytes()).unwrap();
        let verify = |name, password, step| {
            verify(dir.path(), name, password, &format!("{:06}", code(&seed, step)), 3000).unwrap()
        };
        assert_eq!(verify("ada", "another one", 100), Verdict::WrongPassword);
        assert_eq!(verify("ada", password, 102), Verdict::WrongCode);
        assert_eq!(verify("../users/ada", password, 100), Verdict::Unknown);
        assert_eq!(verify("ada", password, 100), Verdict::Right(groups.clone()));
        assert_eq!(
            [100, 99].map(|step| verify("ada", password, step)),
            [Verdict::WrongCode, Verdict::WrongCode]
        );
        assert!(
            set(dir.path(), "bob", "short", &groups).is_err()
                && set(dir.path(), "system:node:a", password, &groups).is_err()
        );
        assert!(set(dir.path(), "bob", password, &["system:masters".to_owned()]).is_err());
        assert_eq!(list(dir.path()).unwrap(), [("ada".to_owned(), groups)]);
        remove(dir.path(), "ada").unwrap();
        assert_eq!(verify("ada", password, 101), Verdict::Unknown);
    }
}
