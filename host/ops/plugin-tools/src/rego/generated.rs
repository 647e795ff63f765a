//! Writes the files of a plugin: the author's own, and the program that refers to them.

use super::RegoError;
use super::files::Sources;
use super::program::Program;
use super::source::{self, CHECKSUM_PREFIX, GENERATED, Generated, Part};
use orlop_plugin_set::program::Files;
use serde_json::json;
use std::collections::BTreeMap;

const HEADER: &str = "# The constraints that are enforced, generated from the other files. Only their Rego can be edited in a Plugin.\n";

pub(super) fn files(sources: &Sources, mut program: Program) -> Result<Files, RegoError> {
    // A CRD only provides a resource name, and is often larger than all policies.
    let documents = sources.documents.iter().filter(|document| document.is_gatekeeper());
    let texts = documents.map(|document| (&document.file, &*document.contents));
    let texts: BTreeMap<_, _> =
        texts.chain(sources.rego.iter().map(|file| (&file.name, &*file.text))).collect();

    let mut checksums = BTreeMap::new();
    for (&name, text) in &texts {
        let settings = source::settings(name, text, &program);
        let settings = settings.map_err(|source| RegoError::Yaml { path: name.into(), source })?;
        checksums.insert(name.clone(), settings.into_iter().map(Part::checksum).collect());
    }

    for module in program.templates.iter_mut().flat_map(|template| &mut template.modules) {
        module.text.clear();
    }
    let main = program.templates.first().ok_or(RegoError::NoConstraints)?.file.clone();
    let body = HEADER.to_owned()
        + &orlop_yaml::to_string(&json!(Generated { main: main.clone(), program, checksums }));

    let mut files: BTreeMap<_, _> =
        texts.into_iter().map(|(name, text)| (name.clone(), text.to_owned())).collect();
    files.insert(GENERATED.to_owned(), format!("{body}{CHECKSUM_PREFIX}{}\n", source::checksum(&body)));
    Ok(Files { main, files, dependencies: Vec::new() })
}
