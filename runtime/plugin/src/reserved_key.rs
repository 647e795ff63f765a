//! Keeps [`RESERVED_KEY`] out of the JSON that plugins receive.
//!
//! If a dependency of a Rust plugin enables serde_json's feature `raw_value`, the plugin reads an object with that key as
//! `null`, or overflows its stack. Orlop's API server rejects the key in new writes, but stored objects can have it, and
//! so can those of a Kubernetes cluster under `orlop attach`. Plugins see it with `_` in place of its `$`.

use memchr::memmem::Finder;
use orlop_apimachinery::raw::RESERVED_KEY;
use std::borrow::Cow;
use std::sync::LazyLock;

static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(RESERVED_KEY));

/// Returns the offsets of the key in compact JSON. The same characters in a string value do not count.
fn positions(json: &[u8]) -> impl Iterator<Item = usize> {
    FINDER.find_iter(json).filter(|at| {
        matches!(json[..*at], [.., b'{' | b',', b'"']) && json[at + RESERVED_KEY.len()..].starts_with(b"\":")
    })
}

pub(crate) fn is_in(json: &[u8]) -> bool {
    positions(json).next().is_some()
}

/// Renames each occurrence of the key.
pub(crate) fn rename(json: &[u8]) -> Cow<'_, [u8]> {
    let mut renamed = Cow::Borrowed(json);
    for at in positions(json) {
        renamed.to_mut()[at] = b'_';
    }
    renamed
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_keys_are_renamed() {
        let object = |key: &str| {
            let text = json!({ RESERVED_KEY: 1 }).to_string();
            json!([{ key: RESERVED_KEY }, { "!": [1, RESERVED_KEY], key: text, format!("f:{RESERVED_KEY}"): 1 }])
                .to_string()
        };
        let expected = object("_serde_json::private::RawValue");
        assert_eq!(rename(object(RESERVED_KEY).as_bytes()), expected.as_bytes());
        assert!(!is_in(expected.as_bytes()));
    }
}
