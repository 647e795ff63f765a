//! The values of an object's selectable fields.

use orlop_registry::SelectableField;
use serde_json::Value;
use std::sync::Arc;

/// Ends each value. It never occurs in UTF-8.
const TERMINATOR: u8 = 0xff;

/// The values in the order of the type's fields. They share one allocation, because a pod or an Event has about ten,
/// most of them short or empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldValues(Arc<[u8]>);

impl FieldValues {
    /// Extracts the values from an object.
    pub fn of(declared: &[SelectableField], body: &Value) -> Self {
        declared.iter().map(|field| field.value(body)).collect()
    }

    /// The value of the field at `index`; empty if there is no such field.
    pub fn get(&self, index: usize) -> &str {
        let value = self.0.split(|byte| *byte == TERMINATOR).nth(index);
        value.and_then(|value| str::from_utf8(value).ok()).unwrap_or_default()
    }
}

impl<S: AsRef<str>> FromIterator<S> for FieldValues {
    fn from_iter<I: IntoIterator<Item = S>>(values: I) -> Self {
        let mut bytes = Vec::with_capacity(256);
        for value in values {
            bytes.extend_from_slice(value.as_ref().as_bytes());
            bytes.push(TERMINATOR);
        }
        if bytes.is_empty() { Self::default() } else { Self(bytes.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_character_of_a_value_shifts_the_other_fields() {
        let every_character: String = (char::MIN..=char::MAX).collect();
        let values = ["", &every_character, "", "", "node-1"];
        let packed: FieldValues = values.iter().collect();
        assert!(values.iter().enumerate().all(|(index, value)| packed.get(index) == *value));
        assert_eq!((packed.get(5), packed.get(6), FieldValues::default().get(0)), ("", "", ""));
    }
}
