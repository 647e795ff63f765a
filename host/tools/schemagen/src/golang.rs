//! Reads from Kubernetes' Go types how fields are encoded: their protobuf numbers, whether zero differs from unset, and
//! how JSON shows an unset field.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::Path;

/// One field of a struct.
#[derive(Clone, Debug)]
struct Field {
    /// JSON name; empty if the nested fields are inlined.
    name: String,
    /// Go's type, such as `*int32`.
    kind: String,
    number: u8,
    /// The zero value is omitted from JSON.
    omitted: bool,
    /// Even a zero struct is omitted.
    omit_zero: bool,
}

/// The fields of every struct, by its full name without `io.k8s.`.
pub struct Types(BTreeMap<String, Vec<Field>>);

impl Types {
    /// Reads sibling checkouts of Go modules, each in a directory named after the module.
    pub fn read(sources: &Path) -> Result<Self> {
        let mut types = BTreeMap::new();
        crate::visit(sources, "go", &mut |path| {
            let package = path.strip_prefix(sources)?.parent().context("no parent")?;
            let package = package.to_string_lossy().replace('/', ".");
            if !path.to_string_lossy().ends_with("_test.go") {
                parse(&package, &std::fs::read_to_string(path)?, &mut types);
            }
            Ok(())
        })?;
        Ok(Self(types))
    }

    /// The attribute `pb` of a field: numbers, outer ones first, `?` if zero is kept, and `!` for a struct that is not
    /// a pointer.
    pub fn attribute(&self, owner: &str, field: &str, is_struct: bool) -> Option<String> {
        let fields = self.0.get(owner)?;
        for one in fields.iter().filter(|f| f.number != 0) {
            if one.name == field {
                // Empty lists and maps are omitted.
                let is_list = one.kind.starts_with("[]") || one.kind.starts_with("map[");
                let kept = one.kind.starts_with('*') || !(one.omitted || is_list);
                // A named list type is a message whose items are field 1.
                let inner = if one.kind == "Verbs" { "/1" } else { "" };
                let in_place = if is_struct && !one.kind.starts_with('*') { "!" } else { "" };
                return Some(format!("{}{inner}{}{in_place}", one.number, if kept { "?" } else { "" }));
            }
            if one.name.is_empty() {
                if let Some(rest) = self.attribute(&embedded(owner, one)?, field, is_struct) {
                    return Some(format!("{}/{rest}", one.number));
                }
            }
        }
        None
    }

    /// The attribute `unset` of a field with this type expression; `None` if JSON leaves the field out or it is a
    /// struct.
    pub fn unset(&self, owner: &str, field: &str, expression: &str) -> Option<&'static str> {
        let fields = self.0.get(owner)?;
        let Some(one) = fields.iter().find(|one| one.name == field) else {
            let mut inline = fields.iter().filter(|one| one.name.is_empty());
            return inline.find_map(|one| self.unset(&embedded(owner, one)?, field, expression));
        };
        let is_nil = one.kind.starts_with('*') || expression.starts_with(['[', '{']) || expression == "bytes";
        match expression {
            _ if one.omit_zero => None,
            _ if is_nil => (!one.omitted).then_some("null"),
            // These are structs in Go, which `omitempty` does not leave out.
            "time" | "microtime" | "any" => Some("null"),
            "quantity" | "intstr" | "duration" => Some("zero"),
            _ => (!one.omitted && !expression.starts_with('#')).then_some("zero"),
        }
    }
}

/// The full name of a struct that is embedded in `owner`.
fn embedded(owner: &str, field: &Field) -> Option<String> {
    Some(match field.kind.trim_start_matches('*').split_once('.') {
        Some(("metav1", name)) => format!("apimachinery.pkg.apis.meta.v1.{name}"),
        Some((_, name)) => format!("api.core.v1.{name}"),
        None => format!("{}.{}", owner.rsplit_once('.')?.0, field.kind),
    })
}

fn parse(package: &str, text: &str, types: &mut BTreeMap<String, Vec<Field>>) {
    let mut current = None;
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("type ").and_then(|l| l.strip_suffix(" struct {")) {
            let name = format!("{package}.{name}");
            types.insert(name.clone(), Vec::new());
            current = Some(name);
        } else if line == "}" {
            current = None;
        } else if let Some(fields) = current.as_ref().and_then(|name| types.get_mut(name)) {
            fields.extend(field(line.trim()));
        }
    }
}

/// `Replicas *int32 `json:"replicas,omitempty" protobuf:"varint,1,opt,name=replicas"``
fn field(line: &str) -> Option<Field> {
    let (declared, tags) = line.split_once('`').filter(|_| !line.starts_with("//"))?;
    let tag = |name: &str| tags.split_once(&format!("{name}:\""))?.1.split('"').next();
    let mut json = tag("json")?.split(',');
    let name = json.next().unwrap_or_default().to_owned();
    let options: Vec<&str> = json.collect();
    let number = tag("protobuf").and_then(|t| t.split(',').find_map(|part| part.parse().ok())).unwrap_or(0);
    let omitted = options.iter().any(|o| matches!(*o, "omitempty" | "omitzero"));
    let kind = declared.split_whitespace().last()?.to_owned();
    Some(Field {
        name: if options.contains(&"inline") { String::new() } else { name },
        kind,
        number,
        omitted,
        omit_zero: options.contains(&"omitzero"),
    })
}
