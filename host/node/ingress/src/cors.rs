//! The CORS headers of an Ingress with `enable-cors`.

use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN, VARY};
use http::{HeaderMap, HeaderName, HeaderValue};

pub(crate) struct Cors {
    /// In lowercase. A `*` stands for one DNS label; `None` allows every origin.
    pub(crate) origins: Option<Vec<String>>,
    /// The other `Access-Control-*` headers.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
}

fn matches(allowed: &str, origin: &str) -> bool {
    let Some((before, after)) = allowed.split_once('*') else { return allowed == origin };
    let label = origin.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    label.is_some_and(|label| {
        !label.is_empty() && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    })
}

impl Cors {
    /// The `Access-Control-Allow-Origin` for a request, if its origin is allowed.
    pub(crate) fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let Some(origins) = &self.origins else { return Some(HeaderValue::from_static("*")) };
        let origin = request.get(ORIGIN)?;
        let lowercase = origin.to_str().ok()?.to_ascii_lowercase();
        origins.iter().any(|allowed| matches(allowed, &lowercase)).then(|| origin.clone())
    }

    pub(crate) fn apply(&self, allowed_origin: Option<HeaderValue>, response: &mut HeaderMap) {
        if self.origins.is_some() {
            response.append(VARY, HeaderValue::from_static("Origin"));
        }
        if let Some(origin) = allowed_origin {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            for (name, value) in &self.headers {
                response.insert(name, value.clone());
            }
        }
    }
}
