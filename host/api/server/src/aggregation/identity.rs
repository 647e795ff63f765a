//! The `X-Remote-*` headers, which identify the user of a proxied request.
//!
//! Source: `client-go/transport/round_trippers.go`.

use http::header::{HeaderMap, HeaderName, HeaderValue};
use orlop_apimachinery::UserInfo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// `%` and every byte that is not allowed in a header name.
const ESCAPED_IN_HEADER_NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// Adds the user to the headers of a request. Values that are invalid in a header are omitted.
pub(super) fn put(headers: &mut HeaderMap, user: &UserInfo) {
    let mut add = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value))
        {
            headers.append(name, value);
        }
    };
    add("x-remote-user", &user.name);
    if !user.uid.is_empty() {
        add("x-remote-uid", &user.uid);
    }
    user.groups.iter().for_each(|group| add("x-remote-group", group));
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", utf8_percent_encode(key, ESCAPED_IN_HEADER_NAME));
        values.iter().for_each(|value| add(&name, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_user_fields_become_headers() {
        let mut user = UserInfo::new("jane", ["a", "b"]);
        user.uid = "7".to_owned();
        user.extra.insert("example.com/team".to_owned(), vec!["x".to_owned(), "y".to_owned()]);
        let mut headers = HeaderMap::new();
        put(&mut headers, &user);
        let all = |name: &str| -> Vec<&str> {
            headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect()
        };
        assert_eq!((all("x-remote-user"), all("x-remote-uid")), (vec!["jane"], vec!["7"]));
        assert!(all("x-remote-group").starts_with(&["a", "b"]));
        assert_eq!(all("x-remote-extra-example.com%2fteam"), ["x", "y"]);
    }
}
