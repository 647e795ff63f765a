//! Paths and queries of the Kubernetes API.

use crate::api::{DeleteOptions, ListOptions, Propagation, ResourceRef, WatchOptions, WriteOptions};
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Status};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use std::fmt::Write;
use std::time::Duration;

/// The characters to percent-encode: all but the unreserved ones.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A builder for a path and its query.
pub(super) struct Target {
    text: String,
    has_query: bool,
}

impl Target {
    /// All objects of a resource.
    pub(super) fn collection(gvr: &Gvr, namespace: &str) -> Self {
        let mut text = String::with_capacity(128);
        if gvr.group.is_empty() {
            text.push_str("/api");
        } else {
            text.push_str("/apis");
            segment(&mut text, &gvr.group);
        }
        segment(&mut text, &gvr.version);
        if !namespace.is_empty() {
            text.push_str("/namespaces");
            segment(&mut text, namespace);
        }
        segment(&mut text, &gvr.resource);
        Self { text, has_query: false }
    }

    /// One object, or a subresource of it.
    pub(super) fn object(at: &ResourceRef<'_>) -> Result<Self, Status> {
        if matches!(at.name, "" | "." | "..") {
            let message = format!("invalid object name {:?} for {}", at.name, at.gvr.group_resource());
            return Err(Status::bad_request(message));
        }
        let mut target = Self::collection(at.gvr, at.namespace);
        segment(&mut target.text, at.name);
        if !at.subresource.is_empty() {
            segment(&mut target.text, at.subresource);
        }
        Ok(target)
    }

    /// Adds a query parameter unless its value is empty.
    pub(super) fn with(mut self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.text.push(if self.has_query { '&' } else { '?' });
            self.has_query = true;
            self.text.push_str(name);
            self.text.push('=');
            self.text.extend(utf8_percent_encode(value, ESCAPED));
        }
        self
    }

    pub(super) fn listing(self, options: &ListOptions) -> Self {
        let version = options.resource_version.map(|v| v.to_string()).unwrap_or_default();
        self.with("labelSelector", &options.label_selector)
            .with("fieldSelector", &options.field_selector)
            .with("resourceVersion", &version)
    }

    pub(super) fn watching(self, options: &WatchOptions, lifetime: Duration) -> Self {
        let version = options.resource_version.map(|v| v.to_string()).unwrap_or_default();
        let target = self
            .with("watch", "true")
            .with("allowWatchBookmarks", "true")
            .with("timeoutSeconds", &lifetime.as_secs().to_string())
            .with("labelSelector", &options.label_selector)
            .with("fieldSelector", &options.field_selector)
            .with("orlop.dev/changed", options.changed)
            .with(crate::delta::PARAMETER, if options.delta_bases.is_some() { "true" } else { "" })
            .with("resourceVersion", &version);
        if options.send_initial_events {
            target.with("sendInitialEvents", "true").with("resourceVersionMatch", "NotOlderThan")
        } else {
            target
        }
    }

    pub(super) fn writing(self, options: &WriteOptions) -> Self {
        self.with("fieldManager", &options.field_manager)
            .with("force", if options.force { "true" } else { "" })
            .with("dryRun", if options.dry_run { "All" } else { "" })
            .with("fieldValidation", if options.strict { "Strict" } else { "" })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

fn segment(text: &mut String, segment: &str) {
    // Writing to a string does not fail.
    let _ = write!(text, "/{}", utf8_percent_encode(segment, ESCAPED));
}

/// `meta/v1.DeleteOptions`
pub(super) fn deletion(options: &DeleteOptions) -> Bytes {
    let mut body = json!({"apiVersion": "v1", "kind": "DeleteOptions"});
    if let Some(seconds) = options.grace_period_seconds {
        body["gracePeriodSeconds"] = json!(seconds);
    }
    if !options.uid.is_empty() {
        body["preconditions"]["uid"] = json!(options.uid);
    }
    if let Some(version) = options.resource_version {
        body["preconditions"]["resourceVersion"] = json!(version.to_string());
    }
    if let Some(propagation) = options.propagation {
        body["propagationPolicy"] = json!(match propagation {
            Propagation::Background => "Background",
            Propagation::Foreground => "Foreground",
            Propagation::Orphan => "Orphan",
        });
    }
    Bytes::from(body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::resources::{CLUSTER_ROLES, PODS};

    #[test]
    fn paths_match_kubernetes() {
        let status = ResourceRef::new(&PODS, "shop", "web").subresource("status");
        assert_eq!(Target::object(&status).unwrap().as_str(), "/api/v1/namespaces/shop/pods/web/status");
        let role = ResourceRef::new(&CLUSTER_ROLES, "", "system:node/..");
        let path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode%2F..";
        assert_eq!(Target::object(&role).unwrap().as_str(), path);
        for name in ["", ".", ".."] {
            assert!(Target::object(&ResourceRef::new(&PODS, "shop", name)).is_err(), "{name:?}");
        }
    }

    #[test]
    fn options_become_parameters() {
        let options = ListOptions {
            label_selector: "a in (b, c),d=e".into(),
            resource_version: Some(0),
            ..ListOptions::default()
        };
        let target = Target::collection(&PODS, "").listing(&options);
        assert_eq!(
            target.as_str(),
            "/api/v1/pods?labelSelector=a%20in%20%28b%2C%20c%29%2Cd%3De&resourceVersion=0"
        );
        let options =
            WriteOptions { field_manager: "me & you".into(), force: true, dry_run: true, strict: true };
        let target = Target::collection(&PODS, "shop").writing(&options);
        assert_eq!(
            target.as_str(),
            "/api/v1/namespaces/shop/pods?fieldManager=me%20%26%20you&force=true&dryRun=All&fieldValidation=Strict"
        );
        let body = deletion(&DeleteOptions {
            uid: "u".into(),
            resource_version: Some(3),
            ..DeleteOptions::default()
        });
        let expected = json!({"apiVersion": "v1", "kind": "DeleteOptions",
            "preconditions": {"uid": "u", "resourceVersion": "3"}});
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap(), expected);
    }
}
