//! The signature policy: `signatures` in `plugins.yaml`.
//!
//! The ed25519 signature covers [`DOMAIN`] followed by the 32 bytes of the decompressed module's SHA-256, as in
//! `status.activeDigest`. It is stored as the base64 of its 64 bytes.

use super::{PluginName, PolicyError};
use crate::object::Source;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signature, VerifyingKey};
use orlop_plugin::Digest;
use serde::{Deserialize, Serialize};

/// The prefix of the signed message.
pub(crate) const DOMAIN: &[u8] = b"orlop.dev/v1 Plugin sha256\0";

/// The DER prefix of an ed25519 public key.
const SPKI: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// `signatures`, as written.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct File {
    keys: Vec<KeyFile>,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct KeyFile {
    name: String,
    public_key: String,
}

/// A signature rule. The first one that matches the plugin and source applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    /// Names of `Plugin` objects, in which `*` stands for any text, or names in manifests.
    #[serde(default)]
    plugins: Vec<String>,
    /// `image`, `file` or `inline`. If empty, all sources match.
    #[serde(default)]
    sources: Vec<String>,
    require_signature: bool,
    /// The names of the accepted keys. If empty, all keys are accepted.
    #[serde(default)]
    keys: Vec<String>,
}

/// Keys and rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SignaturePolicy {
    keys: Vec<(String, VerifyingKey)>,
    rules: Vec<Rule>,
}

/// A missing or invalid signature. The user must have the module signed, or the operator must trust the key.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    /// The module has no signature.
    #[error(
        "the plugin policy requires modules from {source_kind} to be signed, and this one is not: set \
         spec.signature, or annotate the artifact"
    )]
    Missing {
        /// `image`, `file` or `inline`.
        source_kind: &'static str,
    },
    /// The signature is not the base64 of 64 bytes.
    #[error("spec.signature is not an ed25519 signature: it must be the base64 of 64 bytes")]
    Malformed,
    /// No trusted key made the signature.
    #[error(
        "the signature of {digest} matches none of the keys that the plugin policy trusts for it ({keys})"
    )]
    Wrong {
        /// The module's digest.
        digest: Digest,
        /// The names of the trusted keys.
        keys: String,
    },
}

impl SignaturePolicy {
    pub(super) fn new(file: File) -> Result<Self, PolicyError> {
        let wrong = |path: String, message: String| Err(PolicyError::Value { path, message });
        let mut keys: Vec<(String, VerifyingKey)> = Vec::new();
        for (i, key) in file.keys.into_iter().enumerate() {
            let path = format!("signatures.keys[{i}]");
            if key.name.is_empty() || keys.iter().any(|(name, _)| *name == key.name) {
                return wrong(format!("{path}.name"), "must be set and unique".to_owned());
            }
            let Some(parsed) = public_key(&key.public_key) else {
                let message = "is not an ed25519 public key: use its 32 bytes in base64, or PEM from `openssl pkey -pubout`";
                return wrong(format!("{path}.publicKey"), message.to_owned());
            };
            keys.push((key.name, parsed));
        }
        for (i, rule) in file.rules.iter().enumerate() {
            let path = format!("signatures.rules[{i}]");
            if let Some(source) =
                rule.sources.iter().find(|s| !["image", "file", "inline"].contains(&s.as_str()))
            {
                return wrong(
                    format!("{path}.sources"),
                    format!("\"{source}\" is neither image, file nor inline"),
                );
            }
            if let Some(name) = rule.keys.iter().find(|n| !keys.iter().any(|(k, _)| k == *n)) {
                return wrong(format!("{path}.keys"), format!("\"{name}\" is not among signatures.keys"));
            }
            if rule.require_signature && keys.is_empty() {
                return wrong(
                    format!("{path}.requireSignature"),
                    "needs at least one of signatures.keys".to_owned(),
                );
            }
        }
        Ok(Self { keys, rules: file.rules })
    }

    /// Verifies a module's signature if a rule requires one. Returns the name of the signing key if it is known.
    pub fn check(
        &self,
        object: &str,
        source: &Source,
        digest: Digest,
        signature: Option<&str>,
    ) -> Result<Option<String>, SignatureError> {
        let Some(source_kind) = source.kind() else { return Ok(None) };
        let rule = self.rules.iter().find(|r| r.is_for(object, source_kind));
        self.verify(rule, source_kind, digest, signature)
    }

    /// Verifies the signature that a rule requires by the name in the manifest. The module supplies that name itself, so
    /// this is in addition to [`Self::check`], and exempts from nothing.
    pub fn check_by_manifest(
        &self,
        plugin: PluginName<'_>,
        source: &Source,
        digest: Digest,
        signature: Option<&str>,
    ) -> Result<(), SignatureError> {
        let Some(source_kind) = source.kind() else { return Ok(()) };
        let rule = (self.rules.iter().take_while(|rule| !rule.is_for(plugin.object, source_kind)))
            .filter(|rule| rule.require_signature && rule.has_source(source_kind))
            .find(|rule| rule.plugins.iter().any(|name| name == plugin.manifest));
        rule.map_or(Ok(()), |rule| self.verify(Some(rule), source_kind, digest, signature).map(drop))
    }

    /// Returns the plugin names in the rules, without patterns.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().flat_map(|rule| &rule.plugins).map(String::as_str).filter(|name| !is_pattern(name))
    }

    fn verify(
        &self,
        rule: Option<&Rule>,
        source_kind: &'static str,
        digest: Digest,
        signature: Option<&str>,
    ) -> Result<Option<String>, SignatureError> {
        let required = rule.is_some_and(|r| r.require_signature);
        let trusted = |name: &String| rule.is_none_or(|r| r.keys.is_empty() || r.keys.contains(name));
        let Some(signature) = signature.map(str::trim).filter(|s| !s.is_empty()) else {
            return if required { Err(SignatureError::Missing { source_kind }) } else { Ok(None) };
        };
        let bytes = STANDARD.decode(signature).ok().and_then(|b| Signature::from_slice(&b).ok());
        let signer = bytes.as_ref().and_then(|signature| {
            let message = message(digest);
            let candidates = self.keys.iter().filter(|(name, _)| trusted(name));
            candidates.into_iter().find(|(_, key)| key.verify_strict(&message, signature).is_ok())
        });
        match signer {
            Some((name, _)) => Ok(Some(name.clone())),
            None if !required => Ok(None),
            None if bytes.is_none() => Err(SignatureError::Malformed),
            None => {
                let names = self.keys.iter().map(|(n, _)| n).filter(|n| trusted(n));
                let keys = names.cloned().collect::<Vec<_>>().join(", ");
                Err(SignatureError::Wrong { digest, keys })
            }
        }
    }
}

impl Rule {
    fn is_for(&self, object: &str, source: &str) -> bool {
        (self.plugins.is_empty() || self.plugins.iter().any(|p| matches(p, object)))
            && self.has_source(source)
    }

    fn has_source(&self, source: &str) -> bool {
        self.sources.is_empty() || self.sources.iter().any(|s| s == source)
    }
}

pub(super) fn is_pattern(name: &str) -> bool {
    name.contains('*')
}

/// Signs a module's digest in the format that objects and artifacts use.
#[must_use]
pub fn sign(key: &ed25519_dalek::SigningKey, digest: Digest) -> String {
    STANDARD.encode(ed25519_dalek::Signer::sign(key, &message(digest)).to_bytes())
}

/// Returns the signed message.
pub(crate) fn message(digest: Digest) -> Vec<u8> {
    let mut message = DOMAIN.to_vec();
    message.extend(hex::decode(digest.hex()).unwrap_or_default());
    message
}

/// Parses a key given as 32 bytes in base64, or wrapped in DER or PEM.
fn public_key(text: &str) -> Option<VerifyingKey> {
    let lines = text.lines().map(str::trim).filter(|l| !l.starts_with("-----"));
    let bytes = STANDARD.decode(lines.collect::<String>()).ok()?;
    let raw = bytes.strip_prefix(&SPKI).unwrap_or(&bytes);
    VerifyingKey::from_bytes(raw.try_into().ok()?).ok()
}

/// Whether `text` matches `pattern`, in which `*` matches any text.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let mut parts = parts.peekable();
    if parts.peek().is_none() {
        return rest.is_empty();
    }
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        match rest.split_once(part) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::PluginPolicy;
    use ed25519_dalek::{Signer, SigningKey};

    const HEAD: &str = "apiVersion: orlop.dev/v1\nkind: PluginPolicy\n";

    fn key(seed: u8) -> SigningKey {
        SigningKey::from_bytes(&[seed; 32])
    }

    fn public(key: &SigningKey) -> String {
        STANDARD.encode(key.verifying_key().as_bytes())
    }

    fn image() -> Source {
        Source { image: Some("localhost/p:1".into()), ..Source::default() }
    }

    fn policy(rules: &str) -> SignaturePolicy {
        let keys = format!(
            "[{{name: release, publicKey: \"{}\"}}, {{name: other, publicKey: \"{}\"}}]",
            public(&key(1)),
            public(&key(2))
        );
        let text = format!("{HEAD}signatures: {{keys: {keys}, rules: {rules}}}");
        PluginPolicy::parse(&text).unwrap().signatures().clone()
    }

    #[test]
    fn only_a_trusted_signature_of_this_module_is_accepted() {
        let policy = policy(
            "[{plugins: [\"team-*\"], requireSignature: true, keys: [release]}, {sources: [image], requireSignature: true}]",
        );
        let digest = Digest::of(b"module");
        let by = |seed: u8, digest| STANDARD.encode(key(seed).sign(&message(digest)).to_bytes());
        let check = |object: &str, source: &Source, signature: Option<String>| {
            policy.check(object, source, digest, signature.as_deref()).map_err(|e| e.to_string())
        };
        let inline = Source { inline: Some(String::new()), ..Source::default() };
        assert_eq!(check("team-a", &inline, Some(by(1, digest))), Ok(Some("release".into())));
        assert!(check("team-a", &inline, Some(by(2, digest))).unwrap_err().contains("(release)"));
        assert!(check("team-a", &inline, Some(by(1, Digest::of(b"other")))).is_err());
        assert!(check("team-a", &inline, None).unwrap_err().contains("from inline to be signed"));
        assert!(check("team-a", &inline, Some("junk".into())).unwrap_err().contains("64 bytes"));
        let bare = STANDARD.encode(key(1).sign(&hex::decode(digest.hex()).unwrap()).to_bytes());
        assert!(check("team-a", &inline, Some(bare)).is_err(), "without the domain");
        // Another rule, another source, no rule.
        assert_eq!(check("mine", &image(), Some(by(2, digest))), Ok(Some("other".into())));
        assert!(check("mine", &image(), None).is_err());
        assert_eq!(check("mine", &inline, None), Ok(None));
        assert_eq!(check("mine", &inline, Some("junk".into())), Ok(None));
        let builtin = Source { builtin: Some("x".into()), ..Source::default() };
        assert_eq!(check("team-x", &builtin, None), Ok(None));
    }

    #[test]
    fn the_name_in_a_manifest_requires_a_signature_but_lifts_no_requirement() {
        let policy = policy(
            "[{plugins: [Free], requireSignature: false}, {plugins: [Signed, team], requireSignature: true}]",
        );
        let digest = Digest::of(b"module");
        let is_allowed = |object, manifest, signature: Option<&str>| {
            policy.check(object, &image(), digest, signature).is_ok()
                && policy
                    .check_by_manifest(PluginName { object, manifest }, &image(), digest, signature)
                    .is_ok()
        };

        assert!(is_allowed("mine", "Free", None) && !is_allowed("team", "Free", None));
        assert!(!is_allowed("mine", "Signed", None));
        assert!(is_allowed("mine", "Signed", Some(&sign(&key(1), digest))));
    }

    #[test]
    fn keys_may_be_pem() {
        let mut der = SPKI.to_vec();
        der.extend(key(1).verifying_key().as_bytes());
        let pem =
            format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(&der));
        assert_eq!(public_key(&pem), Some(key(1).verifying_key()));
        assert_eq!(public_key("AAAA"), None);
    }

    #[test]
    fn errors_name_the_field() {
        for (body, violation) in [
            ("keys: [{name: a, publicKey: x}]", "signatures.keys[0].publicKey: is not an ed25519"),
            ("rules: [{requireSignature: true}]", "signatures.rules[0].requireSignature: needs"),
            ("rules: [{requireSignature: false, keys: [b]}]", "\"b\" is not among"),
            ("rules: [{requireSignature: false, sources: [url]}]", "\"url\" is neither"),
        ] {
            let error =
                PluginPolicy::parse(&format!("{HEAD}signatures: {{{body}}}")).unwrap_err().to_string();
            assert!(error.contains(violation), "{error}");
        }
    }

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("*", "a", true),
            ("a", "a", true),
            ("a", "ab", false),
            ("a*", "ab", true),
            ("*b", "ab", true),
            ("a*c*e", "abcde", true),
            ("a*c*e", "abde", false),
            ("a*a", "a", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
