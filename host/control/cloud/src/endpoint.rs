//! `spec.endpoints` of a Plugin: where its requests may go.

use crate::gateway::tls;
use reqwest::Url;
use serde::{Deserialize, Serialize};

/// Most endpoints of one plugin: each machine of a rack may be one.
const MOST: usize = 1000;
const MAX_URL: usize = 8 << 10;

/// One place that a plugin may send requests to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Endpoint {
    /// Requests may go here, and below.
    pub url: String,
    /// The Secret in `kube-system` whose credentials they get.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret_name: String,
    /// PEM of the authorities that are trusted in place of the machine's.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_authority: String,
    /// SHA-256 of the one certificate that is trusted, whatever it says.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fingerprint: String,
}

impl Endpoint {
    /// Checks a whole list.
    ///
    /// # Errors
    /// Which one is wrong, and why.
    pub fn check_all(all: &[Self]) -> Result<(), String> {
        if all.len() > MOST {
            return Err(format!("there are {}, more than {MOST}", all.len()));
        }
        let each = |(i, one): (usize, &Self)| one.check().map_err(|why| format!("number {}: {why}", i + 1));
        all.iter().enumerate().try_for_each(each)
    }

    /// Checks one.
    ///
    /// # Errors
    /// Which field is wrong, and why.
    pub fn check(&self) -> Result<(), String> {
        let url = parse(&self.url).map_err(|why| format!("url {why}"))?;
        if url.query().is_some() || url.fragment().is_some() {
            return Err("url must have nothing after its path".to_owned());
        }
        let name = &self.secret_name;
        if !name.is_empty() && !orlop_apimachinery::names::dns1123_subdomain(name).is_empty() {
            return Err("secretName must be the name of a Secret in kube-system".to_owned());
        }
        match (self.certificate_authority.as_str(), self.fingerprint.as_str()) {
            ("", "") => Ok(()),
            (pem, "") => tls::authorities(pem).map(drop),
            ("", fingerprint) => tls::fingerprint(fingerprint).map(drop),
            _ => Err("give certificateAuthority or fingerprint, not both".to_owned()),
        }
    }
}

/// Reads a URL that means the same to every server. The error, which follows its name, does not repeat it.
pub(crate) fn parse(text: &str) -> Result<Url, String> {
    if text.len() > MAX_URL {
        return Err(format!("has more than {MAX_URL} bytes"));
    }
    let url = Url::parse(text).map_err(|e| format!("must be one such as https://api.example.com/v1: {e}"))?;
    if url.scheme() != "https" {
        return Err("must begin with https://".to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must have no user or password: these belong into a Secret".to_owned());
    }
    // Steps up are resolved by now, but for those that only some servers take as such: `..%2f`, `..;`.
    let path = url.path().to_ascii_lowercase();
    if path.replace("%2e", ".").contains("..") || path.contains("%25") {
        return Err("must have no `..` and no `%25` in its path".to_owned());
    }
    Ok(url)
}

/// Whether `url` is at or below `base`.
pub(crate) fn covers(base: &Url, url: &Url) -> bool {
    let rest = url.path().strip_prefix(base.path().trim_end_matches('/'));
    base.origin() == url.origin() && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn allows(url: &str) -> bool {
        parse(url).is_ok_and(|url| covers(&parse("https://api.example/v1/").unwrap(), &url))
    }

    #[test]
    fn only_what_is_below_an_endpoint_is_allowed() {
        for url in
            ["https://api.example/v1", "https://API.example:443/v1/a?b=../c", "https://api.example/x/../v1/a"]
        {
            assert!(allows(url), "{url}");
        }
        for url in [
            "http://api.example/v1",
            "https://api.example:8443/v1",
            "https://api.example.other.example/v1",
            "https://api.example@other.example/v1",
            "https://me@api.example/v1",
            "https://other.example\\@api.example/v1",
            "https://api.example/v10",
            "https://api.example/v1/../v2",
            "https://api.example/v1/%2e%2e/v2",
            "https://api.example/v1/%2E.%2fv2",
            "https://api.example/v1/..;/v2",
            "https://api.example/v1/%252e%252e/v2",
            "/v1/servers",
        ] {
            assert!(!allows(url), "{url}");
        }
    }

    #[test]
    fn a_fault_is_named_without_what_may_be_secret() {
        let fault = |endpoint| Endpoint::check_all(&[endpoint]).unwrap_err();
        let good = Endpoint { url: "https://a.example".into(), ..Endpoint::default() };
        let said = fault(Endpoint { url: "https://me:hunter2@a.example".into(), ..good.clone() });
        assert!(said.starts_with("number 1: url must have no user") && !said.contains("hunter2"), "{said}");
        assert!(fault(Endpoint { fingerprint: "ab".into(), ..good.clone() }).contains("64 hexadecimal"));
        assert!(fault(Endpoint { certificate_authority: "x".into(), ..good }).contains("PEM"));
    }

    proptest! {
        #[test]
        fn nothing_that_is_appended_leads_elsewhere(rest in r"(\.|/|\\|%2e|%2f|@|:|#|\?|;|\t|a|\PC){0,12}") {
            let text = format!("https://api.example/v1{rest}");
            if allows(&text) {
                let url = parse(&text).unwrap();
                prop_assert_eq!((url.host_str(), url.port()), (Some("api.example"), None));
                prop_assert_eq!(url.path_segments().unwrap().next(), Some("v1"));
            }
        }
    }
}
