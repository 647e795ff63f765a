//! Regular expressions in paths, and `rewrite-target`.

mod cache;
mod meter;

pub(crate) use cache::Patterns;
pub(crate) use meter::Throttled;

use crate::template::{COMPONENT, Context, Template};
use fancy_regex::{BytesMode, Regex, RegexBuilder};
use meter::{Meter, Slot};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use std::sync::Arc;
use std::time::Instant;

const MAX_PATTERN_BYTES: usize = 1024;
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// nginx's limit for a request line.
const MAX_INPUT_BYTES: usize = 8 << 10;
/// Only lookaround and backreferences backtrack.
const MAX_BACKTRACKS: usize = 20_000;
/// What nginx encodes in a rewritten path.
const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// A path as nginx matches it: decoded, with repeated slashes merged.
pub(crate) fn decode(path: &str) -> Vec<u8> {
    let mut decoded: Vec<u8> = percent_decode_str(&crate::request_line::percent_encoded(path)).collect();
    decoded.dedup_by(|a, b| *a == b'/' && *b == b'/');
    decoded
}

fn build(text: &str) -> Option<Arc<Regex>> {
    let mut builder = RegexBuilder::new(text);
    builder.bytes_mode(BytesMode::Ascii).backtrack_limit(MAX_BACKTRACKS);
    builder.delegate_size_limit(MAX_COMPILED_BYTES).delegate_dfa_size_limit(MAX_COMPILED_BYTES);
    builder.build().ok().map(Arc::new)
}

pub(crate) struct Pattern {
    text: Box<str>,
    compiled: Arc<Slot>,
    meter: Arc<Meter>,
}

impl Pattern {
    fn compile(text: &str, meter: &Arc<Meter>) -> Option<Self> {
        Some(Self {
            text: text.into(),
            compiled: Arc::new(Slot::new(Some(build(text)?))),
            meter: meter.clone(),
        })
    }

    /// Fails if a request must wait before it uses this expression.
    pub(crate) fn check_share(&self) -> Result<(), Throttled> {
        self.meter.check(Instant::now)
    }

    /// `None` if deciding would take too long.
    pub(crate) fn matches(&self, input: &[u8]) -> Option<bool> {
        (input.len() <= MAX_INPUT_BYTES).then(|| self.run(|regex| regex.is_match(input).ok()))?
    }

    /// Charges a search to the namespace.
    fn run<T>(&self, search: impl FnOnce(&Regex) -> Option<T>) -> Option<T> {
        let compiled = self.compiled.load();
        let regex = match &*compiled {
            Some(regex) => regex,
            None => &self.recompile()?,
        };

        let began = Instant::now();
        let found = search(regex);
        let took = began.elapsed();

        self.meter.charge_time(began, took);
        self.meter.charge_growth(&self.compiled, took);
        found
    }

    fn recompile(&self) -> Option<Arc<Regex>> {
        let began = Instant::now();
        let regex = build(&self.text);
        self.compiled.store(regex.clone());
        self.meter.charge_time(began, began.elapsed());
        regex
    }
}

/// The value of `rewrite-target`.
pub(crate) struct Rewrite {
    path: Template,
    query: Option<Template>,
    /// A target that ends in `?` drops the request's query.
    keeps_query: bool,
    /// The target is a URL, to which the client is redirected.
    pub(crate) is_redirect: bool,
}

impl Rewrite {
    pub(crate) fn parse(target: &str) -> Option<Self> {
        let is_redirect = ["http://", "https://", "$scheme"].iter().any(|start| target.starts_with(start));
        let (keeps_query, target) = (!target.ends_with('?'), target.strip_suffix('?').unwrap_or(target));
        let (path, query) = match target.split_once('?') {
            Some((path, query)) => (path, Some(Template::parse_with_captures(query)?)),
            None => (target, None),
        };
        let path = Template::parse_with_captures(path).filter(|_| !target.contains([' ', '"']))?;
        Some(Self { path, query, keeps_query, is_redirect })
    }

    /// The new path and query; `None` if `pattern` does not match.
    pub(crate) fn apply(
        &self,
        pattern: &Pattern,
        context: &Context<'_>,
        path: &str,
        query: Option<&str>,
    ) -> Option<String> {
        let decoded = Some(decode(path)).filter(|decoded| decoded.len() <= MAX_INPUT_BYTES)?;
        let captures = pattern.run(|regex| regex.captures(decoded.as_slice()).ok()?)?;
        let expand = |template: &Template, set: &'static AsciiSet| {
            template.expand_with_captures(context, &|group| {
                captures
                    .get(group)
                    .map(|found| percent_encode(found.as_bytes(), set).to_string())
                    .unwrap_or_default()
            })
        };
        let mut target = expand(&self.path, PATH);
        if !self.is_redirect && !target.starts_with('/') {
            target.insert(0, '/');
        }
        const ARGUMENT: &AsciiSet = &COMPONENT.remove(b'/');
        let added = self.query.as_ref().map(|query| expand(query, ARGUMENT));
        for part in added.as_deref().into_iter().chain(query.filter(|_| self.keeps_query)) {
            target.push(if target.contains('?') { '&' } else { '?' });
            target.push_str(part);
        }
        Some(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forward::origin::Origin;

    fn rewrite(path: &str, target: &str, url: &str) -> Option<String> {
        let request = http::Request::get(url).body(()).ok()?.into_parts().0;
        let (origin, authority) =
            (Origin::direct([192, 0, 2, 1].into(), false, 80), "a.test".parse().unwrap());
        let context = Context { request: &request, origin: &origin, authority: &authority };
        let pattern = Patterns::default().path("a", path).ok()?;
        Rewrite::parse(target)?.apply(&pattern, &context, request.uri.path(), request.uri.query())
    }

    #[test]
    fn paths_are_rewritten_as_by_nginx() {
        for (path, target, url, expected) in [
            ("/api(/|$)(.*)", "/$2", "/api", Some("/")),
            ("/api(/|$)(.*)", "/$2", "/API//v1/a%20b%3F%2F%FF?q=%2F", Some("/v1/a%20b%3F/%FF?q=%2F")),
            ("/api(/|$)(.*)", "/$2", "/apis", None),
            ("/app", "/", "/app/x/y", Some("/")),
            ("/app(.*)", "$1", "/app", Some("/")),
            ("/u/([^/]+)", "/user?name=$1", "/u/a&b?x=1", Some("/user?name=a%26b&x=1")),
            ("/u/(.+)", "/$1$3?", "/u/a?x=1", Some("/a")),
            ("/((?!api).*)", "/ui/$1", "/home", Some("/ui/home")),
            ("/((?!api).*)", "/ui/$1", "/api", None),
            (r"/old\/(.*)", "https://$host/$1", "/old/x?y", Some("https://a.test/x?y")),
        ] {
            assert_eq!(rewrite(path, target, url).as_deref(), expected, "{path} {url}");
        }
    }

    #[test]
    fn expensive_expressions_are_bounded() {
        let mut patterns = Patterns::default();
        assert!(patterns.path("a", "/(a{1000}){1000}").is_err() && patterns.path("a", "/(").is_err());
        let slow = patterns.path("a", "/((?=a)a|(?!b)a)*(?=b)").unwrap();
        assert_eq!(slow.matches(format!("/{}", "a".repeat(99)).as_bytes()), None);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(64))]
        #[test]
        fn a_capture_cannot_add_a_query_or_a_line(path in "(%0A|%0D|%3F|%23|%20|%FF|[/a&]){0,9}") {
            let target = rewrite("/((?s).*)", "/$1", &format!("/{path}")).unwrap();
            assert_eq!(target.parse::<http::Uri>().unwrap().path(), target);
        }
    }
}
