//! Reads the inline script metadata of PEP 723.

use super::include::Pattern;
use super::{PythonError, version};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use toml::Spanned;

const START: &str = "# /// script";
const END: &str = "# ///";
const KEYS: [&str; 3] = ["dependencies", "requires-python", "tool"];
/// Their settings select the source or the version of a package. pip would install another one of the same name.
const INSTALLERS: [&str; 4] = ["pdm", "pixi", "poetry", "uv"];

#[derive(Debug, Default)]
pub(super) struct Metadata {
    pub(super) dependencies: Vec<String>,
    /// The line of the first dependency.
    pub(super) line: usize,
    pub(super) include: Vec<Pattern>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Script {
    #[serde(default)]
    dependencies: Vec<Spanned<String>>,
    requires_python: Option<Spanned<String>>,
    #[serde(default)]
    tool: BTreeMap<Spanned<String>, toml::Value>,
}

/// A second view of [`Script`], with the one tool whose settings are ours.
#[derive(Deserialize)]
struct OwnScript {
    #[serde(default)]
    tool: Tools,
}

#[derive(Default, Deserialize)]
struct Tools {
    #[serde(default)]
    orlop: Settings,
}

#[derive(Default, Deserialize)]
struct Settings {
    #[serde(default)]
    include: Vec<Spanned<String>>,
}

/// Also checks `requires-python`.
pub(super) fn parse(path: &Path, text: &str) -> Result<Metadata, PythonError> {
    let invalid = |line, message| PythonError::Metadata { path: path.to_owned(), line, message };
    let lines: Vec<&str> = text.lines().collect();
    let (start, end) = match blocks(path, &lines)[..] {
        [] => return Ok(Metadata::default()),
        [block] => block,
        [_, (second, _), ..] => {
            return Err(invalid(second + 1, format!("a file can have only one `{START}` block")));
        }
    };

    // Blank lines give the TOML the line numbers of the file.
    let content = lines[start + 1..end].iter().map(|line| line.get(2..).unwrap_or_default());
    let toml = "\n".repeat(start + 1) + &Vec::from_iter(content).join("\n");
    let line_of =
        |value: &Spanned<String>| toml.bytes().take(value.start()).filter(|it| *it == b'\n').count() + 1;
    let malformed = |error: toml::de::Error| {
        invalid(
            error.line_col().map_or(start, |(line, _)| line) + 1,
            format!("invalid script metadata: {error}"),
        )
    };

    let table: BTreeMap<Spanned<String>, toml::Value> = toml::from_str(&toml).map_err(malformed)?;
    if let Some(key) = table.keys().find(|key| !KEYS.contains(&key.get_ref().as_str())) {
        let message = format!("unknown key `{}`; expected one of {}", key.get_ref(), KEYS.join(", "));
        return Err(invalid(line_of(key), message));
    }

    let script: Script = toml::from_str(&toml).map_err(malformed)?;
    if let Some(tool) = script.tool.keys().find(|tool| INSTALLERS.contains(&tool.get_ref().as_str())) {
        let message = format!(
            "`tool.{}` is not supported, because pip installs the dependencies; remove it, and write \
             `NAME @ URL` for a wheel, or `--index-url` in a directory's requirements.txt",
            tool.get_ref()
        );
        return Err(invalid(line_of(tool), message));
    }
    for (tool, settings) in script.tool.iter().filter(|(tool, _)| tool.get_ref() == "orlop") {
        if let Some(key) = settings.as_table().and_then(|table| table.keys().find(|key| *key != "include")) {
            return Err(invalid(
                line_of(tool),
                format!("unknown key `{key}` in `tool.orlop`; expected include"),
            ));
        }
    }
    if let Some(required) = &script.requires_python {
        check_python(required.get_ref()).map_err(|message| invalid(line_of(required), message))?;
    }
    for dependency in &script.dependencies {
        check_dependency(dependency.get_ref()).map_err(|message| invalid(line_of(dependency), message))?;
    }

    let own: OwnScript = toml::from_str(&toml).map_err(malformed)?;
    let mut include = Vec::new();
    for pattern in &own.tool.orlop.include {
        let line = line_of(pattern);
        include.push(Pattern::new(pattern.get_ref(), line).map_err(|message| invalid(line, message))?);
    }

    let line = script.dependencies.first().map_or(0, line_of);
    Ok(Metadata {
        dependencies: script.dependencies.iter().map(|it| it.get_ref().trim().to_owned()).collect(),
        line,
        include,
    })
}

/// Returns the packages that the text of a `pyproject.toml` depends on, and the script does not.
pub(super) fn undeclared(pyproject: &str, metadata: &Metadata) -> Vec<String> {
    let Ok(file) = pyproject.parse::<toml::Value>() else { return Vec::new() };
    let at = |path: &[&str]| path.iter().try_fold(&file, |table, key| table.get(*key));

    let standard = at(&["project", "dependencies"]).and_then(toml::Value::as_array).into_iter().flatten();
    let poetry =
        at(&["tool", "poetry", "dependencies"]).and_then(toml::Value::as_table).into_iter().flatten();
    let names =
        standard.filter_map(|it| package_name(it.as_str()?)).chain(poetry.map(|(name, _)| name.as_str()));

    let declared = metadata.dependencies.iter().filter_map(|it| package_name(it)).chain(["orlop", "python"]);
    names
        .filter(|name| !declared.clone().any(|it| it.eq_ignore_ascii_case(name)))
        .map(str::to_owned)
        .collect()
}

/// Returns the indexes of the first and last line of each `script` block.
fn blocks(path: &Path, lines: &[&str]) -> Vec<(usize, usize)> {
    let mut found = Vec::new();
    let mut next = 0;
    for (start, line) in lines.iter().enumerate() {
        let Some(kind) = line.strip_prefix("# /// ").filter(|_| start >= next) else { continue };
        if kind.is_empty() || !kind.chars().all(|it| it.is_ascii_alphanumeric() || it == '-') {
            continue;
        }

        // The last end line of the comment applies, as an earlier one may be inside a string.
        let comment =
            lines.iter().enumerate().skip(start).take_while(|(_, it)| **it == "#" || it.starts_with("# "));
        match comment.filter(|(_, it)| **it == END).last() {
            Some((end, _)) => {
                found.extend((*line == START).then_some((start, end)));
                next = end;
            }
            None if *line == START => {
                eprintln!(
                    "warning: {}:{}: ignoring a block without the line `{END}`",
                    path.display(),
                    start + 1
                );
            }
            None => {}
        }
    }
    found
}

fn check_python(required: &str) -> Result<(), String> {
    match version::satisfies(required) {
        Some(true) => Ok(()),
        Some(false) => {
            Err(format!("requires-python is `{required}`, but plugins run on {}", version::VERSION))
        }
        None => Err(format!("invalid requires-python `{required}`; expected a specifier such as `>=3.12`")),
    }
}

fn check_dependency(dependency: &str) -> Result<(), String> {
    match package_name(dependency) {
        Some(name) if name.eq_ignore_ascii_case("orlop") => {
            Err("remove the dependency `orlop`: the interpreter includes the SDK".to_owned())
        }
        Some(_) => Ok(()),
        None => {
            Err(format!("invalid dependency `{dependency}`; expected a specifier such as `PyYAML==6.0.2`"))
        }
    }
}

/// Returns the name in a dependency specifier of PEP 508, and `None` for a path or an option. pip checks the rest.
pub(super) fn package_name(dependency: &str) -> Option<&str> {
    let dependency = dependency.trim();
    let end = dependency.find(|it: char| !it.is_ascii_alphanumeric() && !"-_.".contains(it));
    let (name, rest) = dependency.split_at(end.unwrap_or(dependency.len()));

    let is_name = name.starts_with(|it: char| it.is_ascii_alphanumeric()) && !name.ends_with(".whl");
    let continues = rest.is_empty() || rest.trim_start().starts_with(|it| "[(<>=!~;@".contains(it));
    (is_name && continues && !rest.contains('\n')).then_some(name)
}
