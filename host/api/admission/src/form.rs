//! The form in which a webhook or policy sees an object: in the version that it matched, or as a `Scale`.

use crate::conversion::Converter;
use crate::scale::{replicas, scale_value};
use crate::target::{Target, set_type};
use orlop_apimachinery::{Gvk, Status};
use orlop_registry::{Row, SubresourceKind, set_dotted};
use serde_json::Value;
use std::borrow::Cow;

/// The version or kind in which a webhook receives objects.
#[derive(Clone, Copy)]
pub(crate) struct Form<'a> {
    target: &'a Target<'a>,
    row: &'a Row,
}

impl<'a> Form<'a> {
    pub(crate) const fn new(target: &'a Target<'a>, row: &'a Row) -> Self {
        Self { target, row }
    }

    /// Whether the request has a different kind than the resource, such as a Scale or an Eviction.
    fn has_own_kind(self) -> bool {
        self.target.subresource.is_some_and(|sub| self.target.row.body_of(sub) != self.target.row.gvk())
    }

    pub(crate) fn kind(self) -> Gvk {
        match self.target.subresource.filter(|_| self.has_own_kind()) {
            Some(sub) => self.target.row.body_of(sub),
            None => self.row.gvk(),
        }
    }

    /// Converts an object from the request's form to this one.
    pub(crate) async fn show<'v>(
        self,
        converter: &Converter,
        object: Option<&'v Value>,
    ) -> Result<Option<Cow<'v, Value>>, Status> {
        let Some(object) = object else { return Ok(None) };
        if let Some(SubresourceKind::Scale(paths)) = self.target.kind() {
            return Ok(Some(Cow::Owned(scale_value(object, paths))));
        }
        if self.has_own_kind() || self.row.gvr == self.target.row.gvr {
            return Ok(Some(Cow::Borrowed(object)));
        }
        let shown = convert(converter, self.target.row, self.row, object.clone()).await;
        shown.map(|shown| Some(Cow::Owned(shown)))
    }

    /// Converts a webhook's result back to the request's form.
    pub(crate) async fn take(
        self,
        converter: &Converter,
        object: &mut Value,
        changed: Value,
    ) -> Result<(), Status> {
        if let Some(SubresourceKind::Scale(paths)) = self.target.kind() {
            set_dotted(object, &paths.spec_replicas, replicas(&changed)?.into());
            return Ok(());
        }
        let is_other = !self.has_own_kind() && self.row.gvr != self.target.row.gvr;
        *object =
            if is_other { convert(converter, self.row, self.target.row, changed).await? } else { changed };
        Ok(())
    }
}

/// Custom resources without a conversion webhook are not pruned here, so a round trip loses no field that the other
/// version lacks.
async fn convert(converter: &Converter, from: &Row, to: &Row, mut object: Value) -> Result<Value, Status> {
    if from.custom.is_some() {
        return converter.convert_custom(from, to, object).await;
    }
    from.strategy.to_storage(&mut object);
    to.strategy.from_storage(&mut object);
    set_type(&mut object, to);
    Ok(object)
}
