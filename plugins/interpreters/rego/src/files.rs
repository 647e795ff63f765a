//! Reads the program from a source section in the format `orlop:files/1`.

use crate::program::Program;
use crate::source::{self, CHECKSUM_PREFIX, GENERATED, Generated};
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;

const FORMAT: &[u8] = b"orlop:files/1\n";

const ADVICE: &str = "only Rego can be edited in a Plugin, so make this change in the original file and run `orlop plugin apply`";

#[derive(Deserialize)]
struct Files {
    main: String,
    files: BTreeMap<String, String>,
}

pub(crate) fn read(section: &[u8]) -> Result<Program> {
    let body = section.strip_prefix(FORMAT).context("the source is not in the format orlop:files/1")?;
    let mut parts = body.splitn(2, |byte| *byte == b'\n');
    let Files { main, mut files } = serde_json::from_slice(parts.next().unwrap_or_default())?;
    ensure!(parts.all(<[u8]>::is_empty), "a Rego plugin cannot have dependencies");

    let text = files.remove(GENERATED).with_context(|| format!("{GENERATED} is missing; {ADVICE}"))?;
    let generated = parse_generated(&text)?;
    ensure!(main == generated.main, "`main` must be {}", generated.main);
    check_settings(&files, &generated)?;

    let mut program = generated.program;
    for (file, contents) in &files {
        let modules = program.templates.iter_mut().flat_map(|template| &mut template.modules);
        let modules = modules.filter(|module| module.file == *file);
        if source::is_rego(file) {
            modules.for_each(|module| module.text = contents.trim_start_matches('\u{feff}').to_owned());
            continue;
        }

        let mut objects = source::objects(contents.as_bytes())?;
        for module in modules {
            let block =
                source::take_rego(&mut objects, module).with_context(|| format!("{file} has no Rego"))?;
            module.text = source::align(&block, contents);
        }
    }
    Ok(program)
}

fn parse_generated(text: &str) -> Result<Generated> {
    let (body, checksum) = text.rsplit_once(CHECKSUM_PREFIX).unwrap_or_default();
    ensure!(checksum.trim_end() == source::checksum(body), "{GENERATED} was changed; {ADVICE}");
    Ok(serde_json::from_value(orlop_yaml::from_str(body)?)?)
}

/// Fails unless the files are, apart from their Rego, those that the build has read.
fn check_settings(files: &BTreeMap<String, String>, generated: &Generated) -> Result<()> {
    if let Some(file) = generated.checksums.keys().find(|file| !files.contains_key(*file)) {
        bail!("{file} is missing; {ADVICE}");
    }

    for (file, text) in files {
        let checksums =
            generated.checksums.get(file).with_context(|| format!("{file} was added; {ADVICE}"))?;
        let mut checksums = checksums.iter();
        let subject = if source::is_rego(file) { "METADATA annotation" } else { "object" };

        for part in source::settings(file, text, &generated.program).with_context(|| file.clone())? {
            let line = part.line;
            ensure!(
                checksums.next() == Some(&part.checksum()),
                "{file}:{line}: this {subject} was changed; {ADVICE}"
            );
        }
        ensure!(checksums.next().is_none(), "{file}: its last {subject} was removed; {ADVICE}");
    }
    Ok(())
}
