//! Bearer tokens and list options, which the API server parses for clients that have no permissions.

use anyhow::{Result, anyhow, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use orlop_admission::query::Query;
use orlop_apimachinery::{FieldSelector, Selector};
use orlop_join::JoinToken;
use orlop_pki::token::KubernetesClaim;
use orlop_pki::{Names, Pki, TokenIssuer};
use orlop_rest::list_options::ListQuery;
use orlop_rest::read::renewed;
use std::sync::LazyLock;

/// An issuer, and the only token that it has signed.
static ISSUED: LazyLock<Result<(TokenIssuer, String)>> = LazyLock::new(|| {
    let names = Names {
        node_name: "master".to_owned(),
        addresses: Vec::new(),
        service_ip: [10, 96, 0, 1].into(),
        cluster_domain: "cluster.local".to_owned(),
        aliases: Vec::new(),
    };
    let pki = Pki::load_or_create(&tempfile::tempdir()?.path().join("pki"), &names)?;
    let issuer = pki.token_issuer("https://issuer.test", &["api".to_owned()])?;

    let token = issuer.issue(KubernetesClaim::default(), &[], 0, 1 << 40)?;
    ensure!(issuer.verify(&token, &[]).is_some(), "the issuer rejects its own token");
    Ok((issuer, token))
});

pub(crate) fn tokens() -> Result<Vec<Vec<u8>>> {
    let header = r#"{"alg":"ES256"}"#;
    let claims = r#"{"aud":["api"],"exp":99999999999,"iss":"https://issuer.test","sub":"admin"}"#;
    let unsigned = format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(claims));
    let join = format!("abcdef.0123456789abcdef.{}", "a".repeat(64));
    Ok(vec![header.into(), claims.into(), unsigned.into(), join.into()])
}

/// The input is not a valid ServiceAccount token, as a whole or in place of one part of a valid one. A join token
/// survives a round trip.
pub(crate) fn token(input: &[u8]) -> Result<()> {
    let (issuer, issued) = ISSUED.as_ref().map_err(|error| anyhow!("{error:#}"))?;
    let text = String::from_utf8_lossy(input);

    let encoded = BASE64.encode(input);
    let forged = issued.split('.').map(|part| issued.replacen(part, &encoded, 1));
    for token in forged.chain([text.to_string()]).filter(|token| token != issued) {
        ensure!(issuer.verify(&token, &[]).is_none(), "a forged token was accepted");
        ensure!(issuer.verify_for_secret(&token, &[]).is_none(), "a forged token of a Secret was accepted");
    }

    if let Ok(token) = text.parse::<JoinToken>() {
        ensure!(token.to_string().eq_ignore_ascii_case(text.trim()), "a join token changed in a round trip");
    }
    Ok(())
}

pub(crate) fn queries() -> Result<Vec<Vec<u8>>> {
    let position = r#"{"v":"meta.k8s.io/v1","rv":7,"start":"shop/web\u0000"}"#;
    let token = BASE64.encode(position);
    ensure!(renewed(&token).is_some(), "the continue token is invalid");

    Ok(vec![
        position.into(),
        format!("limit=5&continue={token}&labelSelector=a+in+(b,c),!d&fieldSelector=spec.nodeName%3Dn")
            .into(),
        "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan".into(),
        "resourceVersion=7&resourceVersionMatch=Exact&timeoutSeconds=30".into(),
    ])
}

/// Invalid options are the client's error, and a renewed `continue` token is valid. The input is both a query and the
/// content of such a token.
pub(crate) fn list_options(input: &[u8]) -> Result<()> {
    if let Some(token) = renewed(&BASE64.encode(input)) {
        ensure!(renewed(&token).is_some(), "a renewed continue token is invalid");
    }

    match ListQuery::from_query(&Query::parse(&String::from_utf8_lossy(input))) {
        Ok(options) => {
            let _ = renewed(&options.continue_token);
            let _ = Selector::parse(&options.label_selector);
            let _ = FieldSelector::parse(&options.field_selector);
        }
        Err(status) => {
            ensure!(matches!(status.code, 400 | 422), "status {}: {}", status.code, status.message)
        }
    }
    Ok(())
}
