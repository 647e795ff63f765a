//! `orlop plugin apply --dry-run`: prints a plugin's objects for git and kubectl.

use super::{Output, Verdict};
use crate::output::Format;
use crate::terminal;
use anyhow::Result;
use orlop_plugin_admin::directory::PolicyObjects;
use orlop_plugin_admin::dry_run::Objects;
use orlop_plugin_set::object::Program;
use serde_json::Value;

pub(super) fn print(Objects { chunks, plugin }: Objects, output: Output) -> Result<Verdict> {
    match output.format {
        Format::Json if chunks.is_empty() => terminal::print(&terminal::json(&plugin)?)?,
        Format::Json => output.print_objects(&[chunks, vec![plugin]].concat())?,
        Format::Text | Format::Yaml => {
            let mut documents: Vec<String> = chunks.iter().map(orlop_yaml::to_string).collect();
            documents.push(to_yaml(plugin)?);
            terminal::print(&documents.join("---\n"))?;
        }
    }
    Ok(Verdict::Success)
}

/// Prints the objects of a directory of policies.
pub(super) fn print_all(objects: PolicyObjects, output: Output) -> Result<Verdict> {
    let PolicyObjects { exceptions, chunks, plugins } = objects;
    let objects = exceptions.into_iter().chain(chunks).chain(plugins).map(|object| object.value);

    match output.format {
        Format::Json => output.print_objects(&Vec::from_iter(objects))?,
        Format::Text | Format::Yaml => {
            terminal::print(&objects.map(to_yaml).collect::<Result<Vec<_>>>()?.join("---\n"))?;
        }
    }
    Ok(Verdict::Success)
}

/// Puts a program at the end of the object, where each line of its text is a line of the document.
fn to_yaml(mut plugin: Value) -> Result<String> {
    let Some(program) = plugin.pointer_mut("/spec/source/program").map(Value::take) else {
        return Ok(orlop_yaml::to_string(&plugin));
    };
    let program: Program = serde_json::from_value(program)?;
    if let Some(spec) = plugin["spec"].as_object_mut() {
        spec.remove("source");
    }

    let mut yaml = orlop_yaml::to_string(&plugin);
    yaml += "  source:\n    program:\n";
    yaml += &format!("      interpreter: {}\n      main: {}\n", program.interpreter, inline(&program.main));
    if !program.dependencies.is_empty() {
        yaml += "      dependencies:\n";
        yaml.extend(program.dependencies.iter().map(|name| format!("      - {}\n", inline(name))));
    }

    yaml += "      files:\n";
    for (name, text) in &program.files {
        yaml += &format!("        {}: {}", inline(name), block(text, 10));
    }
    Ok(yaml + "      manifest: " + &block(&program.manifest, 8))
}

/// Formats a string without line breaks.
fn inline(text: &str) -> String {
    orlop_yaml::to_string(&text.into()).trim_end_matches('\n').to_owned()
}

/// Formats text as a block scalar whose lines are indented two more than its key. Unlike kubectl's layout, this allows
/// tabs and trailing spaces, one of which would otherwise turn a whole file into a single line.
fn block(text: &str, indentation: usize) -> String {
    let needs_escape = |letter: char| {
        (letter.is_control() && !matches!(letter, '\n' | '\t'))
            || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
    };
    if text.trim().is_empty() || text.contains(needs_escape) {
        let escape = |letter: char| match letter {
            _ if needs_escape(letter) => format!("\\u{:04x}", u32::from(letter)),
            _ => letter.to_string(),
        };
        return Value::from(text).to_string().chars().map(escape).collect::<String>() + "\n";
    }

    let indentation_indicator = if text.starts_with([' ', '\t', '\n']) { "2" } else { "" };
    let chomping_indicator = match text.strip_suffix('\n') {
        None => "-",
        Some(rest) if rest.ends_with('\n') => "+",
        Some(_) => "",
    };
    let indent = |line: &str| match line {
        "" => "\n".to_owned(),
        _ => format!("{:indentation$}{line}\n", ""),
    };
    format!("|{indentation_indicator}{chomping_indicator}\n") + &text.lines().map(indent).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn any_text_survives_and_is_a_block_if_yaml_can_hold_it() {
        let blocks =
            ["a\n", "a", "a\n\n\n", "\n\na\n", "  a\nb\n", "\ta \n \n", "a\n  ", "---\n# é: 😀\n...\n"];
        let quoted = ["", "\n", "a\r\nb", "\u{1b}\u{7f}\u{85}\u{2028}\u{feff}😀\n"];

        for text in blocks.into_iter().chain(quoted) {
            let files = json!({ "a: #.py": text, "true": text });
            let program =
                json!({ "interpreter": "sha256:0", "main": "true", "files": files, "manifest": text });
            let plugin = json!({ "spec": { "source": { "program": program }, "world": "w" } });

            let yaml = to_yaml(plugin.clone()).unwrap();

            assert_eq!(orlop_yaml::from_str::<Value>(&yaml).unwrap(), plugin, "{yaml}");
            assert_eq!(yaml.contains("manifest: |"), blocks.contains(&text), "{yaml}");
        }
    }
}
