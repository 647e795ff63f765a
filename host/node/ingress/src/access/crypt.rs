//! The password hashes of htpasswd files.
//!
//! MD5-crypt and SHA-crypt follow their specifications (Poul-Henning Kamp's and Ulrich Drepper's).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// At these limits, one verification takes about a second.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_ROUNDS: u32 = 1_000_000;
const MAX_HASH_BYTES: usize = 256;

/// The order in which each algorithm encodes the bytes of its digest.
const MD5_ORDER: &[u8] = &[0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
const SHA256_ORDER: &[u8] = &[
    0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9, 19,
    29, 31, 30,
];
const SHA512_ORDER: &[u8] = &[
    0, 21, 42, 22, 43, 1, 44, 2, 23, 3, 24, 45, 25, 46, 4, 47, 5, 26, 6, 27, 48, 28, 49, 7, 50, 8, 29, 9, 30,
    51, 31, 52, 10, 53, 11, 32, 12, 33, 54, 34, 55, 13, 56, 14, 35, 15, 36, 57, 37, 58, 16, 59, 17, 38, 18,
    39, 60, 40, 61, 19, 62, 20, 41, 63,
];

type Function = fn(&[u8]) -> Vec<u8>;

fn md5(data: &[u8]) -> Vec<u8> {
    <md5::Md5 as md5::Digest>::digest(data).to_vec()
}

fn sha1(data: &[u8]) -> Vec<u8> {
    <sha1::Sha1 as sha1::Digest>::digest(data).to_vec()
}

pub(super) fn sha256(data: &[u8]) -> Vec<u8> {
    <sha2::Sha256 as sha2::Digest>::digest(data).to_vec()
}

fn sha512(data: &[u8]) -> Vec<u8> {
    <sha2::Sha512 as sha2::Digest>::digest(data).to_vec()
}

#[derive(Clone)]
pub(super) enum Hash {
    Bcrypt(String),
    Md5 {
        prefix: &'static str,
        salt: String,
        encoded: String,
    },
    Sha2 {
        is_512: bool,
        rounds: u32,
        salt: String,
        encoded: String,
    },
    /// The digest of password and salt, followed by the salt.
    Sha1(Vec<u8>),
    Plain(String),
}

impl Hash {
    /// `None` for an unknown format, or a cost above the limits.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.len() > MAX_HASH_BYTES {
            return None;
        }
        if let Some(encoded) = text.strip_prefix("{SHA}").or_else(|| text.strip_prefix("{SSHA}")) {
            return STANDARD.decode(encoded).ok().filter(|bytes| bytes.len() >= 20).map(Self::Sha1);
        }
        if let Some(password) = text.strip_prefix("{PLAIN}") {
            return Some(Self::Plain(password.to_owned()));
        }
        let (id, rest) = text.strip_prefix('$')?.split_once('$')?;
        let salted = |rest: &str, max_salt: usize, length: usize| {
            let (salt, encoded) = rest.split_once('$')?;
            (salt.len() <= max_salt && encoded.len() == length).then(|| (salt.to_owned(), encoded.to_owned()))
        };
        match id {
            "2a" | "2b" | "2x" | "2y" => {
                let cost = text.parse::<bcrypt::HashParts>().ok()?.get_cost();
                (4..=MAX_BCRYPT_COST).contains(&cost).then(|| Self::Bcrypt(text.to_owned()))
            }
            "apr1" | "1" => {
                let (salt, encoded) = salted(rest, 8, 22)?;
                Some(Self::Md5 { prefix: if id == "1" { "$1$" } else { "$apr1$" }, salt, encoded })
            }
            "5" | "6" => {
                let (rounds, rest) =
                    rest.strip_prefix("rounds=").map_or(Some(("5000", rest)), |rest| rest.split_once('$'))?;
                let rounds = rounds.parse::<u32>().ok().filter(|rounds| *rounds <= MAX_ROUNDS)?.max(1000);
                let (salt, encoded) = salted(rest, 16, if id == "6" { 86 } else { 43 })?;
                Some(Self::Sha2 { is_512: id == "6", rounds, salt, encoded })
            }
            _ => None,
        }
    }

    /// Slow by design: do not call it on an async thread.
    pub(super) fn verify(&self, password: &[u8]) -> bool {
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Md5 { prefix, salt, encoded } => equal(
                &encode(&md5_crypt(prefix.as_bytes(), password, salt.as_bytes()), MD5_ORDER),
                encoded.as_bytes(),
            ),
            Self::Sha2 { is_512, rounds, salt, encoded } => {
                let (function, order) = if *is_512 {
                    (sha512 as Function, SHA512_ORDER)
                } else {
                    (sha256 as Function, SHA256_ORDER)
                };
                equal(
                    &encode(&sha_crypt(function, *rounds, password, salt.as_bytes()), order),
                    encoded.as_bytes(),
                )
            }
            Self::Sha1(bytes) => bytes
                .split_at_checked(20)
                .is_some_and(|(digest, salt)| equal(&sha1(&[password, salt].concat()), digest)),
            Self::Plain(expected) => equal(password, expected.as_bytes()),
        }
    }
}

/// Compares digests, so that the time does not reveal a common prefix.
fn equal(a: &[u8], b: &[u8]) -> bool {
    sha256(a) == sha256(b)
}

fn repeated(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

/// The bits of a number, from the lowest to its highest 1.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |bit| (number >> bit) & 1 == 1)
}

/// The loop that both algorithms end with.
fn stretch(function: Function, rounds: u32, start: Vec<u8>, password: &[u8], salt: &[u8]) -> Vec<u8> {
    (0..rounds).fold(start, |digest, round| {
        let (first, last) = if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        let salt: &[u8] = if round % 3 == 0 { &[] } else { salt };
        let middle: &[u8] = if round % 7 == 0 { &[] } else { password };
        function(&[first, salt, middle, last].concat())
    })
}

fn md5_crypt(prefix: &[u8], password: &[u8], salt: &[u8]) -> Vec<u8> {
    let mut input = [password, prefix, salt].concat();
    input.extend(repeated(&md5(&[password, salt, password].concat()), password.len()));
    input.extend(bits(password.len()).map(|is_set| if is_set { 0 } else { password[0] }));
    stretch(md5, 1000, md5(&input), password, salt)
}

fn sha_crypt(function: Function, rounds: u32, password: &[u8], salt: &[u8]) -> Vec<u8> {
    let alternate = function(&[password, salt, password].concat());
    let mut input = [password, salt].concat();
    input.extend(repeated(&alternate, password.len()));
    input.extend(bits(password.len()).flat_map(|is_set| if is_set { &alternate[..] } else { password }));
    let start = function(&input);
    let password = repeated(&function(&password.repeat(password.len())), password.len());
    let salt = repeated(&function(&salt.repeat(16 + usize::from(start[0]))), salt.len());
    stretch(function, rounds, start, &password, &salt)
}

/// crypt's own Base64.
fn encode(digest: &[u8], order: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let group = |indices: &[u8]| {
        let value =
            indices.iter().fold(0, |value, index| (value << 8) | usize::from(digest[usize::from(*index)]));
        (0..=indices.len()).map(move |digit| ALPHABET[(value >> (6 * digit)) & 63])
    };
    order.chunks(3).flat_map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by Apache's `htpasswd` and by `openssl passwd`.
    #[test]
    fn hashes_of_real_tools_verify() {
        let long = "a pass:phrase that is longer than the 64 bytes of one SHA-512 digest é";
        for (password, hash) in [
            ("secret", "$apr1$iBPhG0cO$.zvNNNU532DORQS2TBeVL1"),
            ("secret", "$2y$04$v4rtqnNyLTYxX06UZpdl6eyzYPLU4Nbc3Yr5OcpKfTBy9lLomLV.i"),
            ("secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
            ("secret", "$5$rounds=1000$vdyu92okfiUhr18K$QSPaaSZPYSQ/LqT7Mm8R4vw9/mJiffPBM7F7OjbgEcA"),
            (long, "$apr1$lb6osUil$UT.TD3imCXYlk2yTQ9vPf1"),
            (
                long,
                "$6$nIwqfPwiiFHLm8kd$mhpycr5w1EJZMUgTrxeXc3gRtUwfKEL9caEqkEtPWiS7WGf.wdWSOgXuixT2J.JkX8PcKIShphJrQwUwUcqg.1",
            ),
            ("secret", "$1$NvytubXG$rVpDlCF6D.Ib1Iv3z4Sny1"),
        ] {
            let parsed = Hash::parse(hash).unwrap();
            assert!(
                parsed.verify(password.as_bytes()) && !parsed.verify(b"wrong") && !parsed.verify(b""),
                "{hash}"
            );
        }
    }

    #[test]
    fn unknown_and_expensive_hashes_are_rejected() {
        let bcrypt = format!("$2y$15${}", ".".repeat(53));
        let sha = format!("$5$rounds=1000001$a${}", "a".repeat(43));
        for hash in ["secret", "rqXexS6ZhobKA", "", "$apr1$a$", "{SHA}", &bcrypt, &sha] {
            assert!(Hash::parse(hash).is_none(), "{hash}");
        }
    }

    proptest::proptest! {
        #[test]
        fn damaged_hashes_never_verify(text in r"(\$|\$2y\$04\$|\$apr1\$|\$5\$|rounds=|\{SHA\}|é|[a1=]{1,22}){0,6}") {
            assert!(Hash::parse(&text).is_none_or(|hash| !hash.verify(b"secret")));
        }
    }
}
