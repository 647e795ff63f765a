//! People with a password and a second factor: one file each, in `users/`.
//!
//! The second factor is RFC 6238's code as authenticator apps make it: six digits for thirty seconds.

use crate::directory;
use anyhow::{Context, Result, ensure};
use data_encoding::BASE32_NOPAD;
use ring::{hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

const ITERATIONS: u32 = if cfg!(test) { 10 } else { 600_000 };
const SHORTEST: usize = 12;
/// Seconds of one code.
const STEP: i64 = 30;

/// A format on disk.
#[derive(Serialize, Deserialize)]
struct User {
    groups: Vec<String>,
    /// Of PBKDF2 with HMAC-SHA256.
    iterations: u32,
    salt: String,
    hash: String,
    /// Of the codes, in base 32.
    seed: String,
}

impl orlop_record::Record for User {
    const FORMAT: u32 = 1;
}

fn file(data: &Path, name: &str) -> Result<PathBuf> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    ensure!(
        name.len() <= 64 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(plain),
        "a user's name has up to 64 letters, digits and `._-@`, and begins with a letter or digit"
    );
    Ok(data.join("users").join(format!("{name}.json")))
}

fn iterations(count: u32) -> NonZeroU32 {
    NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN)
}

/// Says at once whether [`set`] takes a name and groups.
///
/// # Errors
/// With what is wrong.
pub fn check(name: &str, groups: &[String]) -> Result<()> {
    file(Path::new(""), name)?;
    for group in groups {
        ensure!((1..=64).contains(&group.len()), "a group's name has 1 to 64 bytes");
        let is_reserved = group.starts_with("system:") || group.starts_with(orlop_pki::STORE_GROUP);
        ensure!(!is_reserved, "the group {group} goes round roles; choose another, and bind a role to it");
    }
    Ok(())
}

/// Adds a user, or gives him a new password and a new second factor. Returns the `otpauth:` link of that.
///
/// # Errors
/// With what to do.
pub fn set(data: &Path, name: &str, password: &str, groups: &[String]) -> Result<String> {
    check(name, groups)?;
    ensure!(
        password.chars().count() >= SHORTEST && password.len() <= 1024,
        "a password has {SHORTEST} to 1024 characters"
    );
    let (salt, mut hash) = (crate::random::word(), [0; 32]);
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
    directory::write(&file(data, name)?, &user).map(|()| link)
}

/// # Errors
/// Where there is no such user.
pub fn remove(data: &Path, name: &str) -> Result<()> {
    std::fs::remove_file(file(data, name)?)
        .with_context(|| format!("cannot remove {name}; see `orlop supervisor user list`"))
}

/// Names and groups.
///
/// # Errors
/// Where the folder cannot be read.
pub fn list(data: &Path) -> Result<Vec<(String, Vec<String>)>> {
    std::fs::read_dir(data)
        .with_context(|| format!("cannot read {}; run this on the supervisor, as root", data.display()))?;
    let mut all = Vec::new();
    for entry in std::fs::read_dir(data.join("users")).into_iter().flatten().flatten() {
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".json") {
            all.extend(directory::read::<User>(&entry.path())?.map(|user| (name.to_owned(), user.groups)));
        }
    }
    all.sort();
    Ok(all)
}

/// What tells a user from the one that his name had before, and from nobody.
pub(crate) fn stamp(data: &Path, name: &str) -> Option<String> {
    Some(directory::read::<User>(&file(data, name).ok()?).ok()??.salt)
}

fn code(seed: &[u8], step: i64) -> u32 {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, seed), &step.to_be_bytes());
    let at = usize::from(tag.as_ref().last().unwrap_or(&0) & 15);
    let word = tag
        .as_ref()
        .get(at..)
        .and_then(|rest| rest.first_chunk())
        .map_or(0, |bytes| u32::from_be_bytes(*bytes));
    (word & 0x7fff_ffff) % 1_000_000
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Unknown,
    WrongPassword,
    WrongCode,
    /// The groups.
    Right(Vec<String>),
}

/// Blocks for as long with a name that is nobody's. A code counts once; one call at a time.
pub(crate) fn judge(data: &Path, name: &str, password: &str, said: &str, now: i64) -> Result<Verdict> {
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
    // Beside the user's file, which commands may replace or remove meanwhile.
    let used = path.with_extension("used");
    let last = last_used_step(&used, &user.salt, now)?;
    let seed = BASE32_NOPAD
        .decode(user.seed.as_bytes())
        .with_context(|| format!("{} is damaged", path.display()))?;
    let said: Option<u32> = said.replace(' ', "").parse().ok();
    let Some(step) =
        (now / STEP - 1..=now / STEP + 1).find(|step| *step > last && said == Some(code(&seed, *step)))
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
        bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
    };
    match serde_json::from_slice::<(String, i64)>(&bytes) {
        Ok((own, step)) => Ok(if own == salt { step } else { 0 }),
        // Any code that is valid now may have been used. Later ones work again.
        Err(_) => mark_used(path, salt, now / STEP + 1).map(|()| now / STEP + 1),
    }
}

fn mark_used(path: &Path, salt: &str, step: i64) -> Result<()> {
    orlop_durable::write(path, serde_json::to_vec(&(salt, step))?, orlop_durable::PRIVATE)
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_those_of_the_rfc() {
        let at = |time: i64| code(b"12345678901234567890", time / STEP);
        assert_eq!([59, 1_111_111_109, 20_000_000_000].map(at), [287_082, 81_804, 353_130]);
    }

    #[test]
    fn both_factors_are_needed_and_a_code_counts_once() {
        let (dir, password, groups) =
            (tempfile::tempdir().unwrap(), "long enough to count", vec!["ops".to_owned()]);
        let link = set(dir.path(), "ada", password, &groups).unwrap();
        let seed = BASE32_NOPAD.decode(link.rsplit('=').next().unwrap().as_bytes()).unwrap();
        let judge = |name, password, step| {
            judge(dir.path(), name, password, &format!("{:06}", code(&seed, step)), 3000).unwrap()
        };
        assert_eq!(judge("ada", "another one", 100), Verdict::WrongPassword);
        assert_eq!(judge("ada", password, 102), Verdict::WrongCode);
        assert_eq!(judge("../users/ada", password, 100), Verdict::Unknown);
        assert_eq!(judge("ada", password, 100), Verdict::Right(groups.clone()));
        assert_eq!(
            [100, 99].map(|step| judge("ada", password, step)),
            [Verdict::WrongCode, Verdict::WrongCode]
        );
        assert!(
            set(dir.path(), "bob", "short", &groups).is_err()
                && set(dir.path(), "system:node:a", password, &groups).is_err()
        );
        assert!(set(dir.path(), "bob", password, &["system:masters".to_owned()]).is_err());
        assert_eq!(list(dir.path()).unwrap(), [("ada".to_owned(), groups)]);
        remove(dir.path(), "ada").unwrap();
        assert_eq!(judge("ada", password, 101), Verdict::Unknown);
    }
}
