//! Tells the host what a call has read, so that it can reuse the verdict. See `orlop:extensions/request-reads`.
//!
//! Rego keeps no state, so the [`Selection`]s of the templates and of the constraints' criteria cover every dependency.
//! Only the request shows whether an index goes into an array, which a path can express, or into an object.

use crate::flow::Selection;
use crate::review::Review;
use crate::{Request, request_reads};
use regorus::Value;
use std::collections::BTreeSet;

/// These keys have another meaning in a path, or in an object from which the host has left out fields.
const RESERVED_KEYS: [&str; 2] = ["", "\0"];

#[derive(Default)]
pub(crate) struct Reads {
    paths: BTreeSet<Vec<String>>,
    /// The paths that the host has last received.
    reported: Option<BTreeSet<Vec<String>>>,
}

impl Reads {
    pub(crate) fn start_call(&mut self) {
        self.paths.clear();
    }

    pub(crate) fn latest(&mut self) -> request_reads::Reads {
        if self.reported.as_ref() == Some(&self.paths) {
            return request_reads::Reads::Unchanged;
        }

        // The host asks once before the first call.
        self.reported = Some(self.paths.clone()).filter(|paths| !paths.is_empty());
        request_reads::Reads::Paths(self.paths.iter().cloned().collect())
    }

    /// An empty path prevents reuse.
    pub(crate) fn add(&mut self, path: &[&str]) {
        self.paths.insert(path.iter().map(|key| (*key).to_owned()).collect());
    }

    /// Adds what [`Review::from_request`] and the criteria of the constraints read.
    pub(crate) fn add_matching(&mut self, criteria: &Selection, request: &Request, review: &Review) {
        // The attribute `audit` selects the enforcement actions.
        self.add(&["attributes"]);
        self.add(&["namespace"]);

        for field in ["object", "oldObject"] {
            if matches!(request.subresource.as_str(), "scale" | "binding") {
                self.add(&[field]);
            }
            self.add_object(field, criteria, request, review);

            // A Namespace is in itself.
            if crate::json::text(&review.value[field]["kind"]) == "Namespace" || request.kind == "Namespace" {
                self.add(&[field, "metadata", "name"]);
            }
        }
    }

    /// Adds what a template reads, besides the fields of [`Self::add_matching`].
    pub(crate) fn add_input(&mut self, input: &Selection, request: &Request, review: &Review) {
        let is_all = |selection: &Selection| selection.is_whole || selection.items.is_some();
        let fields = input.fields.get("review");
        if is_all(input) || fields.is_some_and(is_all) {
            return self.add(&[]);
        }

        for (field, selection) in fields.into_iter().flat_map(|review| &review.fields) {
            match field.as_str() {
                "object" | "oldObject" => self.add_object(field, selection, request, review),
                "name" | "dryRun" => self.add(&[field]),
                // It comes from the request's seed.
                "uid" => self.add(&[]),
                _ => {}
            }
        }
    }

    fn add_object(&mut self, field: &str, selection: &Selection, request: &Request, review: &Review) {
        let source = if crate::review::is_deletion(request) { "oldObject" } else { field };
        self.add_value(&mut vec![source], selection, &[&review.value[field]]);
    }

    /// `values` are at `path` in the request. There are several below an array.
    fn add_value<'a>(&mut self, path: &mut Vec<&'a str>, selection: &'a Selection, values: &[&Value]) {
        let has_object = values.iter().any(|value| matches!(value, Value::Object(_)));
        if selection.is_whole
            || (selection.items.is_some() && has_object)
            || RESERVED_KEYS.iter().any(|key| selection.fields.contains_key(*key))
        {
            return self.add(path);
        }
        self.add(&[path.as_slice(), &[""]].concat());

        if let Some(selection) = &selection.items {
            let items = values.iter().filter_map(|value| crate::json::items(value)).flatten();
            self.add_value(path, selection, &items.collect::<Vec<_>>());
        }
        for (name, selection) in &selection.fields {
            let fields: Vec<_> = values.iter().map(|value| &value[name.as_str()]).collect();
            path.push(name);
            self.add_value(path, selection, &fields);
            path.pop();
        }
    }
}
