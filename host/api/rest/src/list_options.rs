//! The options of list and watch requests, validated as upstream does.

use orlop_admission::query::{Query, resource_version};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Status, field};

/// `resourceVersionMatch`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Match {
    Exact,
    NotOlderThan,
}

/// `meta/v1.ListOptions`
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    pub label_selector: String,
    pub field_selector: String,
    pub resource_version: Option<u64>,
    pub matching: Option<Match>,
    pub limit: usize,
    pub continue_token: String,
    pub watch: bool,
    pub bookmarks: bool,
    pub send_initial_events: Option<bool>,
    pub timeout_seconds: Option<u64>,
    /// `orlop.dev/changed`: the field paths whose changes a watcher wants.
    pub changed: Option<std::sync::Arc<str>>,
    /// Not a parameter: set if the request is authorized only for this view of the objects.
    pub peer_view: Option<orlop_auth::authz::PeerView>,
}

impl ListQuery {
    /// # Errors
    /// 400 or 422 with upstream's message.
    pub fn from_query(query: &Query) -> Result<Self, Status> {
        let limit = query.number("limit")?.unwrap_or(0);
        let out = Self {
            label_selector: query.get("labelSelector").to_owned(),
            field_selector: query.get("fieldSelector").to_owned(),
            resource_version: resource_version(query.get("resourceVersion"))?,
            matching: None,
            peer_view: None,
            changed: Some(query.get("orlop.dev/changed"))
                .filter(|paths| (1..=256).contains(&paths.len()))
                .map(Into::into),
            limit: usize::try_from(limit).unwrap_or(0),
            continue_token: query.get("continue").to_owned(),
            watch: query.flag("watch"),
            bookmarks: query.flag("allowWatchBookmarks"),
            send_initial_events: query.optional_flag("sendInitialEvents"),
            timeout_seconds: query
                .number("timeoutSeconds")?
                .and_then(|n| u64::try_from(n).ok())
                .filter(|n| *n > 0),
        };
        out.checked(query.get("resourceVersionMatch"))
    }

    fn checked(mut self, matching: &str) -> Result<Self, Status> {
        let mut errors: Vec<Cause> = Vec::new();
        let at_match = field::Path::new("resourceVersionMatch");
        let at_initial = field::Path::new("sendInitialEvents");
        match matching {
            "" => {}
            "Exact" => self.matching = Some(Match::Exact),
            "NotOlderThan" => self.matching = Some(Match::NotOlderThan),
            other => errors.push(field::not_supported(&at_match, other, &["Exact", "NotOlderThan", ""])),
        }
        if self.watch {
            match self.send_initial_events {
                Some(_) if matching != "NotOlderThan" => errors.push(field::forbidden(
                    &at_match,
                    "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                )),
                Some(true) if !self.bookmarks => errors.push(field::forbidden(
                    &at_initial,
                    "sendInitialEvents requires setting allowWatchBookmarks to true",
                )),
                None if !matching.is_empty() => errors.push(field::forbidden(
                    &at_match,
                    "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                )),
                _ => {}
            }
        } else {
            if self.send_initial_events.is_some() {
                errors.push(field::forbidden(&at_initial, "sendInitialEvents is forbidden for list"));
            }
            if !matching.is_empty() {
                if self.resource_version.is_none() {
                    errors.push(field::forbidden(
                        &at_match,
                        "resourceVersionMatch is forbidden unless resourceVersion is provided",
                    ));
                }
                if !self.continue_token.is_empty() {
                    errors.push(field::forbidden(
                        &at_match,
                        "resourceVersionMatch is forbidden when continue is provided",
                    ));
                }
                if self.matching == Some(Match::Exact) && self.resource_version == Some(0) {
                    errors.push(field::forbidden(
                        &at_match,
                        "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                    ));
                }
            }
        }
        if errors.is_empty() {
            Ok(self)
        } else {
            Err(Status::invalid("meta.k8s.io", "ListOptions", "", errors))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Result<ListQuery, Status> {
        ListQuery::from_query(&Query::parse(text))
    }

    #[test]
    fn invalid_list_options_are_rejected_with_upstream_messages() {
        assert!(list("resourceVersion=7&resourceVersionMatch=Exact").is_ok());
        assert!(
            list("watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1")
                .is_ok()
        );
        for (query, words) in [
            ("resourceVersionMatch=Exact", "forbidden unless resourceVersion is provided"),
            ("resourceVersion=0&resourceVersionMatch=Exact", "is forbidden for resourceVersion \"0\""),
            ("resourceVersion=1&resourceVersionMatch=x", "Unsupported value: \"x\""),
            ("watch=1&sendInitialEvents=true", "sendInitialEvents requires setting resourceVersionMatch"),
            ("sendInitialEvents=true", "sendInitialEvents is forbidden for list"),
            ("resourceVersion=a", "invalid syntax"),
            ("limit=a", "invalid syntax"),
        ] {
            let message = list(query).unwrap_err().message;
            assert!(message.contains(words), "{query}: {message}");
        }
    }
}
