//! Field selectors resolved against what a type declares as selectable.

use crate::cache::{Entry, FieldValues, Filter};
use crate::resources::conversion_webhook;
use orlop_apimachinery::selector::{FieldSelector, Selector};
use orlop_apimachinery::{Object, Status};
use orlop_registry::{Resource, Row, SelectableField};

/// Requirements of one selector. Each is evaluated for every object of a list and every event of a watch.
const MAX_REQUIREMENTS: usize = 100;

/// The field that a requirement tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Name,
    Namespace,
    /// Index among the declared fields.
    Declared(usize),
}

/// A field selector whose fields are known to exist.
#[derive(Clone, Debug, Default)]
pub struct FieldFilter {
    requirements: Vec<(Field, Box<str>, bool)>,
    /// A hint that the watcher needs only changes at these paths. It does not affect which objects match.
    pub changed: Option<std::sync::Arc<str>>,
}

impl FieldFilter {
    /// Parses the query parameter for a type.
    ///
    /// # Errors
    /// 400 with upstream's words for a bad grammar or an unknown field.
    pub fn parse(text: &str, row: &Resource, stored: &Resource) -> Result<Self, Status> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let selector = FieldSelector::parse(text).map_err(|e| Status::bad_request(e.to_string()))?;
        check_length("fieldSelector", selector.requirements().len())?;
        let mut requirements = Vec::new();
        for r in selector.requirements() {
            let field = match r.field.as_ref() {
                "metadata.name" => Field::Name,
                "metadata.namespace" => Field::Namespace,
                other => match declared(row, stored, other) {
                    Some(at) => Field::Declared(at),
                    None => {
                        return Err(Status::bad_request(format!("field label not supported: {other}")));
                    }
                },
            };
            requirements.push((field, r.value.clone(), r.negated));
        }
        Ok(Self { requirements, changed: None })
    }

    /// Selects the objects that have this value in a field. Returns `None` if the type does not declare the field.
    pub fn equal(row: &Resource, field: &str, value: &str) -> Option<Self> {
        Some(Self {
            requirements: vec![(Field::Declared(declared(row, row, field)?), value.into(), false)],
            changed: None,
        })
    }

    /// Whether everything is selected.
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty()
    }

    /// The name that every selected object must have.
    pub fn exact_name(&self) -> Option<&str> {
        self.exact(Field::Name)
    }

    /// The namespace that every selected object must have.
    pub fn exact_namespace(&self) -> Option<&str> {
        self.exact(Field::Namespace)
    }

    /// The value that every selected object must have in a declared field.
    pub(crate) fn exact_declared(&self, at: usize) -> Option<&str> {
        self.exact(Field::Declared(at))
    }

    fn exact(&self, field: Field) -> Option<&str> {
        self.requirements.iter().find(|(f, _, negated)| *f == field && !negated).map(|(_, v, _)| v.as_ref())
    }

    /// A declared field with the one value that it must have.
    pub(crate) fn indexable(&self) -> Option<(usize, &str)> {
        self.requirements.iter().find_map(|(f, v, negated)| match f {
            Field::Declared(at) if !negated => Some((*at, v.as_ref())),
            _ => None,
        })
    }

    /// Whether an object is selected.
    pub fn matches(&self, entry: &Entry, declared: &[SelectableField]) -> bool {
        self.selects(entry.object(), |at| entry.fields(declared).get(at))
    }

    fn selects<'f>(&'f self, object: &'f Object, declared: impl Fn(usize) -> &'f str) -> bool {
        self.requirements.iter().all(|(field, value, negated)| {
            let actual = match field {
                Field::Name => object.name(),
                Field::Namespace => object.namespace(),
                Field::Declared(at) => declared(*at),
            };
            (actual == value.as_ref()) != *negated
        })
    }

    /// The requirements that are the same in every API version.
    fn of_every_version(&self) -> Self {
        let holds = |(field, _, _): &&(Field, Box<str>, bool)| !matches!(field, Field::Declared(_));
        Self { requirements: self.requirements.iter().filter(holds).cloned().collect(), changed: None }
    }
}

/// Selectors that can be applied only after a webhook has converted the object, because labels and fields can differ
/// between versions.
pub struct PostConversionFilter {
    row: Row,
    labels: Selector,
    fields: FieldFilter,
}

impl PostConversionFilter {
    /// Returns `None` if the stored objects are sufficient for selection. Otherwise `filter` keeps only the
    /// requirements that apply to them.
    ///
    /// # Errors
    /// See [`FieldFilter::parse`].
    pub fn split(filter: &mut Filter, row: &Row, fields: &str) -> Result<Option<Self>, Status> {
        if conversion_webhook(row).is_none() {
            return Ok(None);
        }
        let fields = FieldFilter::parse(fields, row, row)?;
        filter.fields = fields.of_every_version();
        if filter.labels.is_everything() && filter.fields.requirements.len() == fields.requirements.len() {
            return Ok(None);
        }
        let labels = std::mem::replace(&mut filter.labels, Selector::everything());
        Ok(Some(Self { row: row.clone(), labels, fields }))
    }

    /// Whether an object in the row's own version matches.
    pub fn selects(&self, object: &Object) -> bool {
        let declared = self.row.strategy.selectable_fields();
        let values = std::cell::OnceCell::new();
        let value = |at: usize| {
            let values = values.get_or_init(|| FieldValues::of(declared, &object.to_value()));
            values.get(at)
        };
        self.labels.matches(&object.meta().labels) && self.fields.selects(object, value)
    }
}

/// The position of a field of `row` among the selectable fields of the storage version.
fn declared(row: &Resource, stored: &Resource, name: &str) -> Option<usize> {
    row.strategy.selectable_fields().iter().find(|f| f.name == name)?;
    let name = row.strategy.stored_field(name);
    stored.strategy.selectable_fields().iter().position(|f| f.name == name)
}

/// Parses a label selector of a query.
///
/// # Errors
/// 400 with upstream's words.
pub fn labels(text: &str) -> Result<Selector, Status> {
    let selector = Selector::parse(text).map_err(|e| Status::bad_request(e.to_string()))?;
    check_length("labelSelector", selector.requirements().len())?;
    Ok(selector)
}

fn check_length(parameter: &str, requirements: usize) -> Result<(), Status> {
    if requirements <= MAX_REQUIREMENTS {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "{parameter} has {requirements} requirements; the limit is {MAX_REQUIREMENTS}"
    )))
}
