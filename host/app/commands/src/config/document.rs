//! Reads one configuration file. Keys and values are checked while they are parsed, so an error has their position.

use super::{ConfigError, ROLES};
use clap::{Arg, ArgAction, Command};
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

/// For each flag's name, the words that set it on a command line.
pub(super) type Settings = BTreeMap<String, Vec<String>>;

/// The least similarity at which a key is suggested.
const SIMILAR: f64 = 0.8;

/// Merges a file into `settings`. Its keys must be flags of one of the subcommands `roles`.
pub(super) fn merge(
    file: &Path,
    bytes: &[u8],
    root: &Command,
    roles: &[&str],
    settings: &mut Settings,
) -> Result<(), ConfigError> {
    let invalid =
        |line, column, problem| ConfigError::Invalid { file: file.to_owned(), line, column, problem };
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let line = bytes.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1;
        invalid(line, 1, "the file is not UTF-8; save it in that encoding".to_owned())
    })?;
    let parser = yaml_serde::Deserializer::from_str(text.trim_start_matches('\u{feff}'));
    parser.deserialize_any(Document { root, roles, settings }).map_err(|error| {
        let (line, column) = error.location().map_or((1, 1), |at| (at.line(), at.column()));
        invalid(line, column, error.to_string().replacen(&format!(" at line {line} column {column}"), "", 1))
    })
}

/// Returns the error that clap or `main` has printed on one line, without its prefix and the usage.
pub(crate) fn reason(text: &str) -> String {
    let lines = text.lines().take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    lines.flat_map(str::split_whitespace).skip(1).collect::<Vec<_>>().join(" ")
}

/// The flags of some roles that a file can set, by name.
fn flags<'a>(root: &'a Command, roles: &'a [&'a str]) -> impl Iterator<Item = (&'a str, &'a Arg)> {
    let all = roles.iter().filter_map(|role| root.find_subcommand(role)).flat_map(Command::get_arguments);
    all.filter_map(|arg| Some((arg.get_long()?, arg)))
        .filter(|(name, _)| !matches!(*name, "config" | "dry-run" | "help"))
}

struct Document<'a> {
    root: &'a Command,
    roles: &'a [&'a str],
    settings: &'a mut Settings,
}

impl<'de> Visitor<'de> for Document<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines of the form `key: value`")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    /// The default message would quote the text, which can hold a token.
    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Err(E::custom("expected lines of the form `key: value`, with a space after the colon"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut seen = BTreeSet::new();
        while let Some((arg, appends)) =
            map.next_key_seed(Key { root: self.root, roles: self.roles, seen: &mut seen })?
        {
            let Some(words) = map.next_value_seed(Setting(arg))? else { continue };
            let all = self.settings.entry(arg.get_long().unwrap_or_default().to_owned()).or_default();
            if !appends {
                all.clear();
            }
            all.extend(words);
        }
        Ok(())
    }
}

/// Finds the flag of a key, and whether the key ends in `+`.
struct Key<'a, 's> {
    root: &'a Command,
    roles: &'a [&'a str],
    seen: &'s mut BTreeSet<&'a str>,
}

impl Key<'_, '_> {
    fn unknown(&self, key: &str) -> String {
        if let Some(role) = ROLES.iter().find(|role| flags(self.root, &[**role]).any(|(name, _)| name == key))
        {
            return format!(
                "`{key}` is a setting of `orlop {role}`, not of `orlop {}`",
                self.roles.join(" ")
            );
        }
        // The rest is the value, which can be a secret.
        if let Some((key, _)) = key.split_once([':', '=']) {
            return format!("expected a colon and a space after `{key}`");
        }
        let spelled = key.trim_start_matches('-').replace('_', "-").to_lowercase();
        let scored =
            flags(self.root, self.roles).map(|(name, _)| (strsim::jaro_winkler(name, &spelled), name));
        match scored.max_by(|a, b| a.0.total_cmp(&b.0)).filter(|(score, _)| *score >= SIMILAR) {
            Some((_, name)) => format!("unknown key `{key}`; did you mean `{name}`?"),
            None => format!(
                "unknown key `{key}`; the keys are the flags of `orlop {}`",
                self.roles.join("` and `orlop ")
            ),
        }
    }
}

impl<'de, 'a> DeserializeSeed<'de> for Key<'a, '_> {
    type Value = (&'a Arg, bool);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for Key<'a, '_> {
    type Value = (&'a Arg, bool);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a flag")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        let (key, appends) = text.strip_suffix('+').map_or((text, false), |key| (key, true));
        let is_named = |(name, arg): &(&str, &Arg)| {
            *name == key || arg.get_all_aliases().is_some_and(|all| all.contains(&key))
        };
        let (name, arg) =
            flags(self.root, self.roles).find(is_named).ok_or_else(|| E::custom(self.unknown(key)))?;
        if appends && !matches!(arg.get_action(), ArgAction::Append) {
            return Err(E::custom(format!("`{key}` is not a list, so `+` cannot append to it")));
        }
        if !self.seen.insert(name) {
            return Err(E::custom(format!("`{name}` is set twice in this file")));
        }
        Ok((arg, appends))
    }
}

/// Reads the value of a key, as the words of a command line. A list without entries is `None`, like an absent key.
struct Setting<'a>(&'a Arg);

impl<'de> DeserializeSeed<'de> for Setting<'_> {
    type Value = Option<Vec<String>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match self.0.get_action() {
            ArgAction::Append => deserializer.deserialize_any(self),
            ArgAction::SetTrue => {
                let flag = format!("--{}", self.0.get_long().unwrap_or_default());
                Ok(Some(Vec::from_iter(bool::deserialize(deserializer)?.then_some(flag))))
            }
            _ => Ok(Some(vec![Scalar(self.0).deserialize(deserializer)?])),
        }
    }
}

impl<'de> Visitor<'de> for Setting<'_> {
    type Value = Option<Vec<String>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, or a list of strings")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(vec![Scalar(self.0).visit_str(text)?]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let words = std::iter::from_fn(|| items.next_element_seed(Scalar(self.0)).transpose());
        words.collect::<Result<_, _>>().map(Some)
    }
}

/// Checks one value with the flag's own parser. The value is taken as it is written, even if it looks like a number.
struct Scalar<'a>(&'a Arg);

impl<'de> DeserializeSeed<'de> for Scalar<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Scalar<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        if matches!(text, "~" | "null") {
            return Err(E::custom("a value cannot be null; remove the key to get the default"));
        }
        let alone = Arg::new("VALUE")
            .value_parser(self.0.get_value_parser().clone())
            .value_delimiter(self.0.get_value_delimiter());
        if let Err(error) = Command::new("orlop").arg(alone).try_get_matches_from(["orlop", "--", text]) {
            return Err(E::custom(reason(&error.render().to_string()).replacen(" for '[VALUE]'", "", 1)));
        }

        Ok(format!("--{}={text}", self.0.get_long().unwrap_or_default()))
    }
}
