//! The device selectors of dynamic resource allocation: expressions over one variable, `device`.
//!
//! Source: `k8s.io/dynamic-resource-allocation/cel/compile.go`.

use crate::functions::semver;
use crate::value::Opaque;
use crate::{Activation, Decl, Env, Failure, Issues, Key, Map, Program, Type, Value, Variable};
use orlop_apimachinery::Quantity;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// The maximum cost of a selector for one device, both estimated and actual.
pub const MAX_COST: u64 = 1_000_000;
/// The maximum number of attributes and capacities of a device.
const MAX_ENTRIES: u64 = 32;
const MAX_DRIVER_LENGTH: u64 = 63;
const MAX_VALUE_LENGTH: u64 = 64;

static ENV: LazyLock<Env> = LazyLock::new(|| {
    let sized = |of, max_size| Decl { max_size, ..Decl::plain(of) };
    let map = |values| Decl { max_size: MAX_ENTRIES, ..Decl::map(values) };
    let fields = [
        ("driver", sized(Type::String, MAX_DRIVER_LENGTH)),
        ("allowMultipleAllocations", sized(Type::Bool, 1)),
        ("attributes", map(map(sized(Type::Dyn, MAX_VALUE_LENGTH)))),
        ("capacity", map(map(sized(Type::Opaque("kubernetes.Quantity"), 1)))),
    ];
    let device = Variable { name: "device", decl: Decl::object("kubernetes.DRADevice", fields) };
    Env { binds: true, ..Env::new(vec![device]) }
});

/// The value of a device attribute.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(from = "AttributeFields")]
pub enum Attribute {
    /// `{"int": 1}`
    Int(i64),
    /// `{"bool": true}`
    Bool(bool),
    /// `{"string": "a"}`
    String(Box<str>),
    /// `{"version": "1.0.0"}`
    Version(Box<str>),
    /// Any other form. Selectors treat the attribute as absent.
    Unknown,
}

#[derive(Deserialize)]
struct AttributeFields {
    int: Option<i64>,
    bool: Option<bool>,
    string: Option<Box<str>>,
    version: Option<Box<str>>,
}

impl From<AttributeFields> for Attribute {
    fn from(fields: AttributeFields) -> Self {
        let scalar = fields.int.map(Self::Int).or(fields.bool.map(Self::Bool));
        let text = fields.string.map(Self::String).or(fields.version.map(Self::Version));
        scalar.or(text).unwrap_or(Self::Unknown)
    }
}

impl Serialize for Attribute {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(usize::from(*self != Self::Unknown)))?;
        match self {
            Self::Int(value) => map.serialize_entry("int", value)?,
            Self::Bool(value) => map.serialize_entry("bool", value)?,
            Self::String(value) => map.serialize_entry("string", value)?,
            Self::Version(value) => map.serialize_entry("version", value)?,
            Self::Unknown => {}
        }
        map.end()
    }
}

impl Attribute {
    fn value(&self) -> Option<Value<'_>> {
        Some(match self {
            Self::Int(value) => Value::Int(*value),
            Self::Bool(value) => Value::Bool(*value),
            Self::String(text) => Value::String((&**text).into()),
            Self::Version(text) => Value::opaque(Opaque::Semver(semver::parse(text).ok()?)),
            Self::Unknown => return None,
        })
    }
}

/// Returns whether `text` is a valid version attribute.
#[must_use]
pub fn is_version(text: &str) -> bool {
    semver::parse(text).is_ok()
}

/// The value of `device`.
#[derive(Clone, Debug)]
pub struct Input<'a>(Value<'a>);

impl<'a> Input<'a> {
    /// Describes a device. A name without a domain belongs to the driver's domain.
    pub fn new(
        driver: &'a str,
        allow_multiple_allocations: bool,
        attributes: impl Iterator<Item = (&'a str, &'a Attribute)>,
        capacity: impl Iterator<Item = (&'a str, Quantity)>,
    ) -> Self {
        let attributes = attributes.filter_map(|(name, attribute)| Some((name, attribute.value()?)));
        let capacity = capacity.map(|(name, amount)| (name, Value::opaque(Opaque::Quantity(amount))));
        Self(Value::map(BTreeMap::from([
            (key("driver"), Value::String(driver.into())),
            (key("allowMultipleAllocations"), Value::Bool(allow_multiple_allocations)),
            (key("attributes"), by_domain(driver, attributes)),
            (key("capacity"), by_domain(driver, capacity)),
        ])))
    }
}

fn key(name: &str) -> Key {
    Key::String(name.into())
}

fn by_domain<'a>(driver: &'a str, entries: impl Iterator<Item = (&'a str, Value<'a>)>) -> Value<'a> {
    let mut domains: BTreeMap<&str, BTreeMap<Key, Value<'a>>> = BTreeMap::new();
    for (name, value) in entries {
        let (domain, id) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(domain).or_default().insert(key(id), value);
    }
    let domains = domains.into_iter().map(|(domain, values)| (key(domain), Value::map(values)));
    Value::Map(Map::Domains(Arc::new(domains.collect())))
}

/// Why an expression is not a selector.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// It has syntax or type errors.
    #[error("compilation failed: {0}")]
    Invalid(Issues),
    /// Its result cannot be a boolean.
    #[error("must evaluate to bool or the unknown type, not {0}")]
    NotBoolean(Type),
}

/// A compiled selector.
#[derive(Debug)]
pub struct Selector(Program);

impl Selector {
    /// Compiles an expression.
    ///
    /// # Errors
    /// The expression is invalid, or its result cannot be a boolean.
    pub fn compile(expression: &str) -> Result<Self, CompileError> {
        let program = ENV.compile(expression).map_err(CompileError::Invalid)?;
        match program.output() {
            Type::Bool | Type::Dyn => Ok(Self(program)),
            other => Err(CompileError::NotBoolean(other.clone())),
        }
    }

    /// Returns the estimated worst-case cost for one device.
    #[must_use]
    pub fn estimate(&self) -> u64 {
        self.0.estimate()
    }

    /// Returns the estimated memory of its compiled regular expressions.
    #[must_use]
    pub const fn pattern_bytes(&self) -> usize {
        self.0.pattern_bytes()
    }

    /// Returns whether the device matches, and the cost of the evaluation.
    ///
    /// # Errors
    /// The first element is an error if the evaluation failed or exceeded `budget`.
    pub fn matches(&self, device: &Input<'_>, budget: u64) -> (Result<bool, Failure>, u64) {
        let (result, cost) = Activation::new(vec![Some(device.0.clone())]).run(&self.0, budget);
        let result = result.and_then(|value| match value {
            Value::Bool(matches) => Ok(matches),
            other => Err(Failure::new(format!(
                "CEL result of type {} could not be converted to bool",
                other.type_name()
            ))),
        });
        (result, cost)
    }
}
