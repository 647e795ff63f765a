//! Finds a registry's token service in a `WWW-Authenticate` header.

/// The parameters of a `Bearer` challenge. Its `scope` is not used, because the gateway only ever asks to pull.
#[derive(Debug, PartialEq, Eq)]
pub struct Bearer<'a> {
    /// The URL of the token service.
    pub realm: &'a str,
    /// The registry's name at the token service.
    pub service: Option<&'a str>,
}

impl<'a> Bearer<'a> {
    /// Returns `None` if the header has no such challenge.
    pub fn parse(header: &'a str) -> Option<Self> {
        let mut is_quoted = false;
        let words = header.split(|character| {
            is_quoted ^= character == '"';
            !is_quoted && matches!(character, ' ' | '\t' | ',')
        });

        let challenge =
            words.filter(|word| !word.is_empty()).skip_while(|word| !word.eq_ignore_ascii_case("bearer"));
        let parameters: Vec<_> = challenge.skip(1).map_while(|word| word.split_once('=')).collect();
        let get = |wanted| {
            let (_, value) = parameters.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
            Some(value.trim_matches('"'))
        };
        Some(Self { realm: get("realm")?, service: get("service") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_bearer_challenge_is_read() {
        let header =
            r#"Basic realm="a bearer b", bearer scope="pull,push", Realm="/token?a=b",service="My registry""#;
        assert_eq!(Bearer::parse(header), Some(Bearer { realm: "/token?a=b", service: Some("My registry") }));
        assert_eq!(Bearer::parse(r#"Bearer error=x, Basic realm="a""#), None);
    }
}
