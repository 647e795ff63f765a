//! String formats: `format.dns1123Label().validate(name)`.

use super::{Args, Function, Outcome, url};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::names;

/// A named string format.
#[derive(Debug)]
pub struct Format {
    pub(crate) name: &'static str,
    /// The length of upstream's regular expression, which determines the cost.
    pub(crate) pattern: u64,
    check: fn(&str) -> Vec<String>,
}

static FORMATS: [Format; 13] = [
    Format { name: "dns1123Label", pattern: 30, check: names::dns1123_label },
    Format { name: "dns1123Subdomain", pattern: 60, check: names::dns1123_subdomain },
    Format { name: "dns1035Label", pattern: 30, check: names::dns1035_label },
    Format { name: "qualifiedName", pattern: 60, check: names::qualified_name },
    Format { name: "dns1123LabelPrefix", pattern: 30, check: |text| names::dns1123_label(&whole(text)) },
    Format {
        name: "dns1123SubdomainPrefix",
        pattern: 60,
        check: |text| names::dns1123_subdomain(&whole(text)),
    },
    Format { name: "dns1035LabelPrefix", pattern: 30, check: |text| names::dns1035_label(&whole(text)) },
    Format { name: "labelValue", pattern: 40, check: names::label_value },
    Format {
        name: "uri",
        pattern: 1103,
        check: |text| {
            url::parse(text).err().map(|reason| format!("parse {text:?}: {reason}")).into_iter().collect()
        },
    },
    Format {
        name: "uuid",
        pattern: 85,
        check: |text| unless(is_uuid(text), "does not match the UUID format"),
    },
    Format {
        name: "byte",
        pattern: 84,
        check: |text| unless(STANDARD.decode(text).is_ok(), "invalid base64"),
    },
    Format {
        name: "date",
        pattern: 138,
        check: |text| unless(text.len() == 10 && text.parse::<jiff::civil::Date>().is_ok(), "invalid date"),
    },
    Format {
        name: "datetime",
        pattern: 138,
        check: |text| unless(super::time::parse_timestamp(text).is_some(), "invalid datetime"),
    },
];

/// Makes a name prefix valid as a whole name: a prefix may end with a hyphen.
fn whole(text: &str) -> String {
    text.strip_suffix('-').map_or_else(|| text.to_owned(), |rest| format!("{rest}a"))
}

fn unless(is_good: bool, reason: &str) -> Vec<String> {
    if is_good { Vec::new() } else { vec![reason.to_owned()] }
}

fn is_uuid(text: &str) -> bool {
    let digits = text.replace('-', "");
    let has_form = text.len() == 32
        || (text.len() == 36 && [8, 13, 18, 23].iter().all(|at| text.as_bytes().get(*at) == Some(&b'-')));
    has_form && digits.len() == 32 && digits.bytes().all(|b| b.is_ascii_hexdigit())
}

macro_rules! constant {
    ($name:literal, $at:literal) => {
        Function::new(concat!("format.", $name), CostModel::One, &["() -> format"], |_| {
            let format = FORMATS.get($at).ok_or_else(Failure::no_overload)?;
            Ok(Value::opaque(Opaque::Format(format)))
        })
    };
}

pub(super) const ALL: &[Function] = &[
    constant!("dns1123Label", 0),
    constant!("dns1123Subdomain", 1),
    constant!("dns1035Label", 2),
    constant!("qualifiedName", 3),
    constant!("dns1123LabelPrefix", 4),
    constant!("dns1123SubdomainPrefix", 5),
    constant!("dns1035LabelPrefix", 6),
    constant!("labelValue", 7),
    constant!("uri", 8),
    constant!("uuid", 9),
    constant!("byte", 10),
    constant!("date", 11),
    constant!("datetime", 12),
    Function::new("format.named", CostModel::One, &["(string) -> optional(format)"], |args| {
        let name = args.text(0)?;
        let found = FORMATS.iter().find(|format| format.name == name);
        Ok(Value::Optional(found.map(|format| Value::opaque(Opaque::Format(format)).into())))
    }),
    Function::new("validate", CostModel::Validate, &["format.(string) -> optional(list(string))"], validate),
];

fn validate<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let Opaque::Format(format) = args.opaque(0)? else { return Err(Failure::no_overload()) };
    let faults = (format.check)(args.text(1)?);
    if faults.is_empty() {
        return Ok(Value::Optional(None));
    }
    Ok(Value::some(Value::list(faults.into_iter().map(Value::text).collect())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_in_the_expected_order() {
        let named = ALL.iter().filter_map(|function| function.name.strip_prefix("format."));
        assert!(named.filter(|name| *name != "named").eq(FORMATS.iter().map(|format| format.name)));
    }
}
