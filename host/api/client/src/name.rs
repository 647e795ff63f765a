//! Checks a name before it becomes part of a request's path or query.

/// The text cannot be the name of an object. The user must correct it.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid {kind} name {name:?}: use at most 253 lowercase letters, digits, `-` and `.`, starting with a letter or \
     digit"
)]
pub struct InvalidName {
    kind: &'static str,
    name: String,
}

/// Checks the name of an object of this kind.
///
/// # Errors
/// If it could change the meaning of a URL, or is too long.
pub fn check_name(kind: &'static str, name: &str) -> Result<(), InvalidName> {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = name.len() <= 253
        && name.starts_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || "-.".contains(c));

    if is_valid { Ok(()) } else { Err(InvalidName { kind, name: name.to_owned() }) }
}
