//! Finds and removes credentials in what a server sends back.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Shorter fragments of a secret are not redacted, because they would also match unrelated text.
pub(crate) const MIN_FRAGMENT: usize = 12;

/// Secrets in the encodings in which servers echo them, longest first.
#[derive(Default)]
pub(crate) struct Redactor(Vec<String>);

impl Redactor {
    pub(crate) fn add(&mut self, secret: &str) {
        let quoted = Value::from(secret).to_string();
        let json = quoted.get(1..quoted.len() - 1).unwrap_or_default();
        let in_url = utf8_percent_encode(secret, RESERVED);
        let lower_case_escapes =
            |part: &str| if part.starts_with('%') { part.to_lowercase() } else { part.to_owned() };

        let forms = [
            secret.to_owned(),
            json.to_owned(),
            // Go's JSON, and HTML.
            json.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e"),
            secret.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;"),
            // The punctuation of a base64 key, as escaped by .NET, Gson, Go's HTML templates and Python's URLs.
            json.replace('+', "\\u002B"),
            json.replace('=', "\\u003d"),
            secret.replace('+', "&#43;"),
            in_url.to_string().replace("%2F", "/"),
            in_url.to_string(),
            in_url.map(lower_case_escapes).collect(),
            STANDARD.encode(secret),
            STANDARD_NO_PAD.encode(secret),
        ];
        for form in forms.into_iter().chain(base64_fragments(secret)) {
            self.0.extend([form.replace('/', "\\/"), form]);
        }

        self.0.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        self.0.dedup();
    }

    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        self.0.iter().any(|form| !form.is_empty() && memchr::memmem::find(bytes, form.as_bytes()).is_some())
    }

    pub(crate) fn bytes(&self, bytes: Vec<u8>) -> Vec<u8> {
        self.0.iter().fold(bytes, |bytes, form| replace(bytes, form, "[redacted]"))
    }

    pub(crate) fn text(&self, bytes: &[u8]) -> String {
        String::from_utf8_lossy(&self.bytes(bytes.to_vec())).into_owned()
    }
}

/// Returns what a secret looks like within a longer base64 text, at each of the three alignments.
fn base64_fragments(secret: &str) -> impl Iterator<Item = String> {
    (0..3)
        .filter_map(|offset| secret.as_bytes().get(offset..))
        .map(|rest| &rest[..rest.len() / 3 * 3])
        .flat_map(|groups| [STANDARD.encode(groups), URL_SAFE_NO_PAD.encode(groups)])
        .filter(|fragment| fragment.len() >= MIN_FRAGMENT)
}

/// Replaces every occurrence of `old` in `bytes` with `new`.
pub(crate) fn replace(bytes: Vec<u8>, old: &str, new: &str) -> Vec<u8> {
    if old.is_empty() || memchr::memmem::find(&bytes, old.as_bytes()).is_none() {
        return bytes;
    }
    let (mut out, mut from) = (Vec::with_capacity(bytes.len()), 0);
    for at in memchr::memmem::find_iter(&bytes, old) {
        out.extend_from_slice(bytes.get(from..at).unwrap_or_default());
        out.extend_from_slice(new.as_bytes());
        from = at + old.len();
    }
    out.extend_from_slice(bytes.get(from..).unwrap_or_default());
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_key_with_escaped_punctuation_is_redacted() {
        let mut redactor = Redactor::default();
        redactor.add("a+b/c=");
        for form in [r"a\u002Bb/c=", r"a+b/c\u003d", "a&#43;b/c=", "a%2Bb/c%3D"] {
            assert_eq!(redactor.text(form.as_bytes()), "[redacted]");
        }
    }

    proptest! {
        #[test]
        fn echoed_secrets_are_redacted(secret in "[ -~]{12,40}", before in "[ -~]{0,9}") {
            let mut redactor = Redactor::default();
            redactor.add(&secret);

            let echo = format!("{before}{secret}.");
            let in_url = utf8_percent_encode(&echo, RESERVED).to_string();
            for form in [Value::from(&*echo).to_string(), STANDARD.encode(&echo), in_url, echo] {
                let redacted = redactor.text(form.as_bytes());
                prop_assert!(redacted.contains("[redacted]") && !redacted.contains(&secret), "{}", redacted);
            }
        }
    }
}
