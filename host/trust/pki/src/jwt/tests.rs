//! `tokens.json` was made with PyJWT: one token per algorithm, with its key as a JWK. They expire in 2100.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use serde_json::Value;

#[derive(serde::Deserialize)]
struct Signed {
    algorithm: Algorithm,
    key: Jwk,
    token: String,
}

impl Signed {
    fn decode(&self, token: &str) -> Result<Value> {
        let key = DecodingKey::from_jwk(&self.key)?;
        decode(token, &key, &Validation::new(self.algorithm)).map(|data| data.claims)
    }
}

/// Tokens with public keys, and tokens with shared secrets.
fn fixtures() -> (Vec<Signed>, Vec<Signed>) {
    let all: Vec<Signed> = serde_json::from_str(include_str!("tokens.json")).unwrap();
    all.into_iter().partition(|signed| signed.algorithm != Algorithm::HS256)
}

#[test]
fn tokens_of_every_public_key_algorithm_verify_unless_altered() {
    let (all, _) = fixtures();
    assert_eq!(all.len(), 9);
    for signed in &all {
        let algorithm = signed.algorithm;
        assert_eq!(signed.decode(&signed.token).unwrap()["sub"], "alice", "{algorithm:?}");
        let parts: Vec<&str> = signed.token.split('.').collect();
        let claims = URL_SAFE_NO_PAD.encode(r#"{"sub":"admin","exp":4102444800}"#);
        let mut signature = URL_SAFE_NO_PAD.decode(parts[2]).unwrap();
        signature[20] ^= 1;
        let signature = URL_SAFE_NO_PAD.encode(signature);
        for altered in
            [[parts[0], &claims, parts[2]], [parts[0], parts[1], &signature], [parts[0], parts[1], ""]]
        {
            assert!(signed.decode(&altered.join(".")).is_err(), "{algorithm:?}");
        }
        for other in all.iter().filter(|other| other.algorithm != algorithm) {
            assert!(signed.decode(&other.token).is_err(), "{algorithm:?}");
        }
    }
}

#[test]
fn a_shared_secret_verifies_nothing() {
    let (public, shared) = fixtures();
    let token = &shared[0].token;
    assert!(public.iter().chain(&shared).all(|signed| signed.decode(token).is_err()));
}
