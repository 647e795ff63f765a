//! The `--output` flag of the commands that print objects or a report.

use crate::terminal;
use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Output {
    /// Output format
    #[arg(long = "output", short = 'o', id = "output", value_name = "FORMAT", default_value = "text")]
    pub(crate) format: Format,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    Json,
    Yaml,
}

impl Output {
    pub(crate) const TEXT: Self = Self { format: Format::Text };

    /// Applies the flag `--json`.
    pub(crate) const fn or_json(self, json: bool) -> Self {
        if json { Self { format: Format::Json } } else { self }
    }

    pub(crate) fn is_text(self) -> bool {
        self.format == Format::Text
    }

    /// Prints `value` as JSON or YAML, or calls `text`, which prints it for people.
    pub(crate) fn print(self, value: &impl Serialize, text: impl FnOnce() -> Result<()>) -> Result<()> {
        match self.format {
            Format::Text => text(),
            Format::Json => terminal::print(&terminal::json(value)?),
            Format::Yaml => terminal::print(&terminal::yaml(value)?),
        }
    }

    /// Prints Kubernetes objects: as text, one YAML document each, and otherwise a List.
    pub(crate) fn print_objects(self, objects: &[Value]) -> Result<()> {
        self.print(&json!({"apiVersion": "v1", "kind": "List", "items": objects}), || {
            terminal::print(&objects.iter().map(orlop_yaml::to_string).collect::<Vec<_>>().join("---\n"))
        })
    }
}

/// Parses an `--output` that names a file. A user who types `-o yaml` does not expect a file of that name.
pub(crate) fn file(text: &str) -> Result<PathBuf> {
    const FORMATS: &str =
        "json yaml yml text table csv wide name jsonpath go-template template custom-columns";

    let word = text.split_once('=').map_or(text, |(word, _)| word);
    ensure!(
        !FORMATS.split(' ').any(|format| format.eq_ignore_ascii_case(word)),
        "this command does not have that format; to write a file of that name, use ./{text}"
    );
    Ok(text.into())
}
