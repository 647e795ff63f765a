//! `orlop plugin apply --dry-run`: prints a plugin's objects for git and kubectl, without a cluster.
//!
//! The output depends only on the module and the flags.

use super::spec::{ApplySettings, ResolvedSource, new_object, revise};
use super::{Output, Verdict};
use crate::output::Format;
use crate::terminal;
use anyhow::Result;
use orlop_plugin::Inspection;
use orlop_plugin_set::chunks::Chunk;
use orlop_plugin_set::object::Program;
use serde_json::{Value, json};

/// Client-side `kubectl apply` copies an object into an annotation, which has this limit.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

pub(super) fn print(
    name: &str,
    found: &Inspection,
    located: &ResolvedSource,
    settings: &ApplySettings,
    output: Output,
) -> Result<Verdict> {
    let mut plugin = new_object(name);
    revise(&mut plugin, found, located, settings);
    orlop_yaml::remove_nulls(&mut plugin["metadata"]);
    state_empty_fields(&mut plugin["spec"]);

    // The chunks come first, so that the plugin finds them.
    let chunks: Vec<Value> = located.chunks.iter().map(chunk_object).collect();
    if let Some(interpreter) = &located.interpreter {
        eprintln!(
            "note: if a cluster lacks the interpreter, run `orlop plugin interpreters upload {}`",
            interpreter.digest
        );
    }
    if !chunks.is_empty() {
        eprintln!("note: the output includes {} PluginChunk object(s) that the plugin needs", chunks.len());
    }
    if chunks.iter().chain([&plugin]).any(|object| object.to_string().len() > MAX_ANNOTATION_BYTES) {
        eprintln!("note: objects of this size need `kubectl apply --server-side`");
    }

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

/// Resets permissions and the shadow also for appliers that ignore the last-applied configuration, such as the manifests
/// directory, and if they were set with a patch.
///
/// `enabled` and `revision` are left out, because a sync of the unchanged file would end a rollback.
fn state_empty_fields(spec: &mut Value) {
    let mut empty = vec![("grants", json!([])), ("endpoints", json!([])), ("signature", json!(""))];
    // The pause of a module ends with its digest, so only a program needs the field.
    if spec["source"]["program"].is_object() {
        empty.push(("shadowDigest", json!("")));
    }

    for (field, value) in empty {
        if spec[field].is_null() {
            spec[field] = value;
        }
    }
}

/// Earlier revisions and other plugins may need a chunk that git has dropped, so only the collector may delete it.
fn chunk_object(chunk: &Chunk) -> Value {
    let mut object = chunk.to_object();
    object["metadata"]["annotations"] = json!({
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    });
    object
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

    #[test]
    fn argo_cd_and_flux_leave_chunks_to_the_collector() {
        let chunk = Chunk::from_data(vec![1]);

        let object = chunk_object(&chunk);

        let annotations = &object["metadata"]["annotations"];
        assert_eq!(annotations["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
        assert_eq!(annotations["argocd.argoproj.io/compare-options"], "IgnoreExtraneous");
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
        assert_eq!(object["metadata"]["name"], chunk.name);
    }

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
