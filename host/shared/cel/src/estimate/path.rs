//! Looks up sizes by schema path, as kube-apiserver does.
//!
//! cel-go gives a path only to variables and to selections from them. Any step from a value without a path, such as the
//! result of `? :`, `+` or `split`, starts a new path, and kube-apiserver treats the first element of every path as
//! `self`. The items of such a list are therefore estimated to be as large as `self`, which is 0 for an object.
//! Published CRDs depend on this. The runtime cost limit still applies to them.

use super::{Estimator, KEY, Range, of_decl};
use crate::ast::NodeId;
use crate::declared::Decl;
use crate::types::Type;

/// Where the path of a value leads in the schema.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Path<'p> {
    /// The value has no path.
    #[default]
    None,
    /// The schema has nothing there.
    Undeclared,
    To(&'p Decl),
}

/// One element of a path.
#[derive(Clone, Copy)]
pub(super) enum Step<'f> {
    Field(&'f str),
    Keys,
    /// The items of a list or the values of a map.
    Items,
}

impl Path<'_> {
    /// The smaller of `size` and the size at this path.
    pub(super) fn limit(self, size: Option<Range>) -> Option<Range> {
        match self {
            Self::To(decl) if size.is_none_or(|size| decl.max_size < size.max) => Some(of_decl(decl)),
            _ => size,
        }
    }
}

impl<'p> Estimator<'p> {
    pub(super) fn path(&self, id: NodeId) -> Path<'p> {
        self.paths.get(id).copied().unwrap_or_default()
    }

    pub(super) fn set_path(&mut self, id: NodeId, path: Path<'p>) {
        if let Some(place) = self.paths.get_mut(id) {
            *place = path;
        }
    }

    /// The path of `self`, which is the first variable.
    pub(super) fn root(&self) -> Path<'p> {
        self.program.variables.first().map_or(Path::Undeclared, |variable| Path::To(&variable.decl))
    }

    /// The path one step below the node `from`.
    pub(super) fn step(&self, from: NodeId, step: Step<'_>) -> Path<'p> {
        let decl = match self.path(from) {
            Path::None => return self.root(),
            Path::Undeclared => return Path::Undeclared,
            Path::To(decl) => decl,
        };
        let below = match step {
            Step::Field(name) => decl.field(name),
            Step::Keys => matches!(decl.of, Type::Map(_)).then_some(&KEY),
            Step::Items => decl.items.as_deref(),
        };
        below.map_or(Path::Undeclared, Path::To)
    }
}
