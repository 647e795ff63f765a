//! The form in which a webhook or policy sees an object: in the version that it matched, or as a `Scale`, and with
//! the same fields as in kube-apiserver.

use crate::conversion::Converter;
use crate::scale::{replicas, scale_value};
use crate::schema::{self, Kind};
use crate::target::{Target, set_type};
use orlop_apimachinery::{Gvk, Status};
use orlop_client::admission::AdmissionRequest;
use orlop_registry::{Row, SubresourceKind, schemas, set_dotted};
use serde_json::{Map, Value};
use std::borrow::Cow;

const RESOURCE_VERSION: &str = "/metadata/resourceVersion";

/// The version or kind in which a webhook receives objects.
#[derive(Clone, Copy)]
pub(crate) struct Form<'a> {
    target: &'a Target<'a>,
    row: &'a Row,
}

/// The objects of a request in a [`Form`].
pub(crate) struct Objects<'a> {
    pub(crate) object: Option<Cow<'a, Value>>,
    pub(crate) old: Option<Value>,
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

    /// Returns the type against which a mutated object is checked.
    pub(crate) fn schema(self) -> Kind {
        if self.has_own_kind() { Kind::from(self.kind()) } else { Kind::from(&**self.row) }
    }

    /// Converts the objects of a request to this form.
    pub(crate) async fn show<'v>(
        self,
        converter: &Converter,
        request: &'v AdmissionRequest,
    ) -> Result<Objects<'v>, Status> {
        let mut objects = Objects { object: None, old: None };
        if let Some(old) = &request.old_object {
            objects.old = Some(self.show_one(converter, Cow::Owned(old.to_value())).await?.into_owned());
        }
        let Some(object) = &request.object else { return Ok(objects) };
        let mut object = self.show_one(converter, Cow::Borrowed(object)).await?;

        // An update carries the resourceVersion that it replaces.
        if let Some(version) = objects.old.as_ref().and_then(|old| old.pointer(RESOURCE_VERSION))
            && object.pointer(RESOURCE_VERSION).is_none()
            && let Some(metadata) = metadata(object.to_mut())
        {
            metadata.insert("resourceVersion".to_owned(), version.clone());
        }
        Ok(Objects { object: Some(object), ..objects })
    }

    async fn show_one<'v>(
        self,
        converter: &Converter,
        object: Cow<'v, Value>,
    ) -> Result<Cow<'v, Value>, Status> {
        if let Some(SubresourceKind::Scale(paths)) = self.target.kind() {
            return Ok(Cow::Owned(scale_value(&object, paths)));
        }
        if self.has_own_kind() || self.row.gvr == self.target.row.gvr {
            return schema::with_unset_fields(object);
        }
        let converted = convert(converter, self.target.row, self.row, object.into_owned()).await?;
        schema::with_unset_fields(Cow::Owned(converted))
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
        let mut changed =
            if is_other { convert(converter, self.row, self.target.row, changed).await? } else { changed };

        // What `show` added is not a mutation.
        if let Some(id) = schema::go_type_of(object) {
            schemas().align_unset(id, &mut changed, object);
        }
        if object.pointer(RESOURCE_VERSION).is_none()
            && let Some(metadata) = metadata(&mut changed)
        {
            metadata.remove("resourceVersion");
        }
        *object = changed;
        Ok(())
    }
}

fn metadata(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.get_mut("metadata")?.as_object_mut()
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
