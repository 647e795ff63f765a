//! Documents as flat lists of nodes, within the limits on depth and aliases.

use crate::{Error, MAX_COPIED, MAX_DEPTH};
use std::collections::HashMap;

/// The size that a node counts for, in addition to its text.
const NODE_SIZE: usize = 8;

/// A node. Its descendants follow it in the list.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    /// One-based.
    pub(crate) line: u32,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Scalar(Box<str>, Form),
    /// A list, with the index of the first node after it.
    List(u32),
    /// A map, like a list of alternating keys and values.
    Map(u32),
    /// An alias, with the index of its target.
    Alias(u32),
}

/// The quoting or tag that determines how a scalar is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Neither quotes nor a tag.
    Plain,
    /// Quotes, or an unknown tag.
    Text,
    /// This and the following variants are the standard tags.
    Null,
    Bool,
    Int,
    Float,
    Binary,
}

/// A non-empty document that is within all limits.
#[derive(Debug)]
pub struct Document {
    pub(crate) nodes: Vec<Node>,
}

/// A list or map whose end has not been reached yet.
struct Open<'t> {
    at: usize,
    anchor: Option<&'t str>,
    /// The document's size when the collection began.
    size: usize,
    /// The nesting depth of the collection, including itself.
    height: usize,
}

/// The target of an alias.
struct Anchor {
    at: usize,
    size: usize,
    height: usize,
    complete: bool,
}

#[derive(Default)]
pub(crate) struct Builder<'t> {
    nodes: Vec<Node>,
    open: Vec<Open<'t>>,
    anchors: HashMap<&'t str, Anchor>,
    /// Approximate size of the document in bytes, with aliases expanded.
    size: usize,
    /// The part of `size` that comes from aliases.
    copied: usize,
}

impl<'t> Builder<'t> {
    pub(crate) fn finish(self) -> Document {
        Document { nodes: self.nodes }
    }

    pub(crate) fn scalar(
        &mut self,
        text: &str,
        form: Form,
        anchor: Option<&'t str>,
        line: u64,
    ) -> Result<(), Error> {
        let size = text.len() + NODE_SIZE;
        let at = self.push(Kind::Scalar(text.into(), form), line)?;
        self.size += size;
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, Anchor { at, size, height: 0, complete: true });
        }
        Ok(())
    }

    fn push(&mut self, kind: Kind, line: u64) -> Result<usize, Error> {
        let at = self.nodes.len();
        if u32::try_from(at).is_err() {
            return Err(Error::new(line, "the document is too large"));
        }
        self.nodes.push(Node { kind, line: u32::try_from(line).unwrap_or(u32::MAX) });
        Ok(at)
    }

    pub(crate) fn begin(&mut self, kind: Kind, anchor: Option<&'t str>, line: u64) -> Result<(), Error> {
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep(line));
        }
        let at = self.push(kind, line)?;
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, Anchor { at, size: 0, height: 0, complete: false });
        }
        self.open.push(Open { at, anchor, size: self.size, height: 1 });
        self.size += NODE_SIZE;
        Ok(())
    }

    pub(crate) fn end(&mut self, line: u64) -> Result<(), Error> {
        let Some(open) = self.open.pop() else {
            return Err(Error::new(line, "unexpected end of a list or map"));
        };
        let behind = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        if let Some(Node { kind: Kind::List(end) | Kind::Map(end), .. }) = self.nodes.get_mut(open.at) {
            *end = behind;
        }
        // A nested node may have redefined the anchor.
        if let Some(anchor) = open.anchor.and_then(|name| self.anchors.get_mut(name))
            && anchor.at == open.at
        {
            (anchor.size, anchor.height, anchor.complete) = (self.size - open.size, open.height, true);
        }
        self.contains(open.height);
        Ok(())
    }

    /// Records that the current list or map contains a node of that height.
    fn contains(&mut self, height: usize) {
        if let Some(outer) = self.open.last_mut() {
            outer.height = outer.height.max(height + 1);
        }
    }

    pub(crate) fn alias(&mut self, anchor: &str, line: u64) -> Result<(), Error> {
        let known =
            self.anchors.get(anchor).ok_or_else(|| Error::new(line, "an alias names an unknown anchor"))?;
        let &Anchor { at, size, height, complete: true } = known else {
            return Err(Error::new(line, "the value of an anchor contains itself"));
        };
        if self.open.len() + height > MAX_DEPTH {
            return Err(too_deep(line));
        }
        self.copied += size;
        if self.copied > MAX_COPIED {
            return Err(Error::new(line, "document contains excessive aliasing"));
        }
        self.size += size;
        self.push(Kind::Alias(u32::try_from(at).unwrap_or(u32::MAX)), line)?;
        self.contains(height);
        Ok(())
    }
}

pub(crate) fn too_deep(line: u64) -> Error {
    Error::new(line, format!("exceeded max depth of {MAX_DEPTH}"))
}
