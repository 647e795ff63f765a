//! Validates `spec.config` against the `configSchema` of a manifest.
//!
//! A schema is untrusted code that the validator runs without a deadline. Large or deep schemas are therefore rejected,
//! as are features that give a small schema unbounded cost: references, each of which can double the work, and the
//! `unevaluated` keywords, which repeat work at each level. Patterns are matched in linear time.
//!
//! This is the only crate that uses `jsonschema`, whose generic code is compiled into the crate that calls it.
#![forbid(unsafe_code)]

use serde_json::Value;

/// The maximum nesting depth of a schema.
const MAX_DEPTH: usize = 32;
/// The maximum number of values in a schema.
const MAX_VALUES: usize = 4_000;
/// The maximum product of the numbers of values in the schema and in the configuration.
const MAX_PAIRS: usize = 100_000_000;
/// The same limit for reporting more than one error, because each is held in memory.
const MAX_PAIRS_FOR_ALL_ERRORS: usize = 1_000_000;
/// The maximum number of errors to report.
const MAX_ERRORS: usize = 5;
/// The maximum size of a compiled pattern in bytes.
const MAX_PATTERN: usize = 256 << 10;
/// The size that all patterns of a schema share equally.
const MAX_PATTERNS: usize = 32 << 20;

const REFUSED: [&str; 5] =
    ["$ref", "$dynamicRef", "$recursiveRef", "unevaluatedProperties", "unevaluatedItems"];

/// An invalid configuration or schema.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The manifest's schema is unusable. The plugin's author must fix it.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// The configuration does not match the schema. The user must fix it.
    #[error("{message}")]
    Config {
        /// The first validation errors, with their paths.
        message: String,
    },
}

/// The manifest's `configSchema` is invalid or too expensive to evaluate.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// The schema has too many values.
    #[error("the manifest's configSchema has more than {MAX_VALUES} values")]
    TooLarge,
    /// The schema is nested too deeply.
    #[error("the manifest's configSchema is nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
    /// The schema uses a keyword whose cost cannot be bounded.
    #[error("the manifest's configSchema uses {0}, which is not allowed; write the schema out in full")]
    Keyword(String),
    /// The JSON Schema library rejects the schema with this message.
    #[error("the manifest's configSchema is not a supported JSON Schema: {0}")]
    Invalid(String),
}

/// Checks that validating any configuration against the schema takes bounded time.
pub fn check_schema(schema: &Value) -> Result<(), ConfigError> {
    Ok(bound(schema, 0, &mut 0)?)
}

fn bound(schema: &Value, depth: usize, values: &mut usize) -> Result<(), SchemaError> {
    *values += 1;
    if *values > MAX_VALUES {
        return Err(SchemaError::TooLarge);
    }
    if depth > MAX_DEPTH {
        return Err(SchemaError::TooDeep);
    }
    match schema {
        Value::Array(items) => items.iter().try_for_each(|item| bound(item, depth + 1, values)),
        Value::Object(fields) => fields.iter().try_for_each(|(key, value)| {
            if REFUSED.contains(&key.as_str()) {
                return Err(SchemaError::Keyword(key.clone()));
            }
            bound(value, depth + 1, values)
        }),
        _ => Ok(()),
    }
}

/// Validates a configuration against a schema. The plugin's `init` checks the rest.
pub fn check(schema: Option<&Value>, config: &Value) -> Result<(), ConfigError> {
    let wrong = |message: String| ConfigError::Config { message };
    let Some(schema) = schema else {
        return match config.as_object().is_none_or(serde_json::Map::is_empty) {
            true => Ok(()),
            false => Err(wrong("the plugin takes no configuration".to_owned())),
        };
    };
    check_schema(schema)?;
    let pairs = count(schema).saturating_mul(count(config));
    if pairs > MAX_PAIRS {
        return Err(wrong(
            "the configuration is too large to validate against the plugin's configSchema".to_owned(),
        ));
    }
    let limit = MAX_PATTERN.min(MAX_PATTERNS / count_patterns(schema).max(1));
    let patterns = jsonschema::PatternOptions::regex().size_limit(limit).dfa_size_limit(limit);
    let validator = jsonschema::options().with_pattern_options(patterns).build(schema);
    let validator = validator.map_err(|e| SchemaError::Invalid(e.to_string()))?;
    if validator.is_valid(config) {
        return Ok(());
    }
    let named = |e: &jsonschema::ValidationError<'_>| match e.instance_path().to_string() {
        path if path.is_empty() => e.to_string(),
        path => format!("{}: {e}", path.trim_start_matches('/').replace('/', ".")),
    };
    let errors: Vec<String> = if pairs > MAX_PAIRS_FOR_ALL_ERRORS {
        validator.validate(config).err().iter().map(named).collect()
    } else {
        validator.iter_errors(config).take(MAX_ERRORS).map(|e| named(&e)).collect()
    };
    Err(wrong(errors.join("; ")))
}

fn count_patterns(schema: &Value) -> usize {
    let own = usize::from(schema["pattern"].is_string())
        + schema["patternProperties"].as_object().map_or(0, |map| map.len());
    match schema {
        Value::Array(items) => items.iter().map(count_patterns).sum(),
        Value::Object(fields) => own + fields.values().map(count_patterns).sum::<usize>(),
        _ => 0,
    }
}

fn count(value: &Value) -> usize {
    let mut all = 0;
    let mut open = vec![value];
    while let Some(value) = open.pop() {
        all += 1;
        match value {
            Value::Array(items) => open.extend(items),
            Value::Object(fields) => open.extend(fields.values()),
            _ => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_configuration_is_checked_against_the_whole_schema() {
        let schema = json!({
            "type": "object", "additionalProperties": false, "required": ["limit"],
            "properties": {
                "limit": { "type": "integer", "minimum": 1 },
                "mode": { "enum": ["a", "b"] },
                "nested": { "type": "object", "properties": { "name": { "pattern": "^[a-z]+$" } } },
            },
        });
        let check = |config: Value| check(Some(&schema), &config).map_err(|e| e.to_string());
        assert_eq!(check(json!({ "limit": 1, "mode": "a", "nested": { "name": "x" } })), Ok(()));
        for (config, words) in [
            (json!({}), "limit"),
            (json!({ "limit": 0 }), "limit: 0 is less than"),
            (json!({ "limit": 1, "mode": "c" }), "mode"),
            (json!({ "limit": 1, "nested": { "name": "X" } }), "nested.name"),
            (json!({ "limit": 1, "other": 2 }), "other"),
        ] {
            let error = check(config.clone()).unwrap_err();
            assert!(error.contains(words), "{config}: {error}");
        }
    }

    #[test]
    fn without_a_schema_there_is_no_configuration() {
        assert!(check(None, &json!({})).is_ok());
        assert!(check(None, &json!({ "a": 1 })).is_err());
        let broken = check(Some(&json!({ "type": "nonsense" })), &json!({})).unwrap_err();
        assert!(matches!(broken, ConfigError::Schema(_)), "{broken}");
    }

    /// Builds a schema in which each level refers to the next one twice.
    fn doubling(levels: usize) -> Value {
        let mut definitions = serde_json::Map::new();
        for level in 0..levels {
            let next = json!({ "$ref": format!("#/$defs/l{}", level + 1) });
            definitions.insert(format!("l{level}"), json!({ "allOf": [next, next] }));
        }
        definitions.insert(format!("l{levels}"), json!({ "type": "string" }));
        json!({ "$defs": definitions, "$ref": "#/$defs/l0" })
    }

    #[test]
    fn a_schema_that_costs_without_bound_is_refused() {
        let begun = std::time::Instant::now();
        let nested = (0..40).fold(json!(true), |inner, _| json!({ "properties": { "a": inner } }));
        let wide = json!({ "enum": vec![0; MAX_VALUES] });
        let again =
            (0..12).fold(json!({}), |inner, _| json!({ "allOf": [inner], "unevaluatedProperties": false }));
        for (schema, words) in
            [(doubling(64), "uses $ref"), (nested, "deeper"), (wide, "more than"), (again, "unevaluated")]
        {
            let error = check(Some(&schema), &json!({ "a": 1 })).unwrap_err().to_string();
            assert!(error.contains("configSchema") && error.contains(words), "{error}");
        }
        assert!(begun.elapsed() < std::time::Duration::from_secs(5), "{:?}", begun.elapsed());
    }

    #[test]
    fn many_errors_are_detected_without_being_stored() {
        let schema = json!({ "properties": { "all": { "items": { "allOf": vec![json!({ "type": "string" }); 900] } } } });
        let many = json!({ "all": vec![0; 20_000] });
        let error = check(Some(&schema), &many).unwrap_err().to_string();
        assert_eq!(error.matches("is not of type").count(), 1, "{error}");
        let too_many = json!({ "all": vec![0; 200_000] });
        assert!(check(Some(&schema), &too_many).unwrap_err().to_string().contains("too large"));
    }

    #[test]
    fn patterns_cost_no_more_than_their_text() {
        let schema = json!({ "properties": { "a": { "pattern": "^(a+)+$" } } });
        let config = json!({ "a": format!("{}!", "a".repeat(10_000)) });
        assert!(check(Some(&schema), &config).is_err());
        let behind = json!({ "properties": { "a": { "pattern": "(?=a)b" } } });
        assert!(matches!(check(Some(&behind), &json!({})), Err(ConfigError::Schema(_))));
    }

    #[test]
    fn patterns_share_one_limit() {
        let schema = |count| json!({ "allOf": vec![json!({ "pattern": "(a{50}){50}" }); count] });
        assert!(check(Some(&schema(2)), &json!({})).is_ok());
        assert!(check(Some(&schema(1500)), &json!({})).is_err());
    }
}
