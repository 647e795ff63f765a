//! Finds the files that define a plugin, in a directory that has no `orlop-plugin.json` to name one.

use super::language_of;
use crate::interpreters::Language;
use crate::sources::is_ignored;
use encoding_rs::UTF_8;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The name under which plugins import the SDK.
const SDK: &str = "orlop";

struct Candidate {
    name: String,
    imports: Vec<String>,
}

/// Returns the Python and JavaScript files in a directory that use the SDK, directly or through a neighbor, and that no
/// other file imports. Tests do not count.
pub(crate) fn find(directory: &Path) -> Vec<String> {
    let all = candidates(directory);

    let uses_sdk = |file: &Candidate| file.imports.iter().any(|module| module == SDK);
    let mut plugins: Vec<String> = all
        .iter()
        .filter(|file| uses_sdk(file) || all.iter().any(|other| file.imports(other) && uses_sdk(other)))
        .filter(|file| !all.iter().any(|other| other.imports(file)))
        .map(|file| file.name.clone())
        .collect();
    plugins.sort();
    plugins
}

/// Returns the first names of the modules that the scripts of a directory import from other files.
pub(crate) fn imported_modules(directory: &Path) -> BTreeSet<String> {
    let of_others = |Candidate { name, imports }| {
        imports.into_iter().filter(move |module: &String| module != first_name(&name))
    };
    candidates(directory).into_iter().flat_map(of_others).collect()
}

fn candidates(directory: &Path) -> Vec<Candidate> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter_map(|name| Candidate::read(directory, name)).collect()
}

/// Whether a script calls the SDK's `Plugin`.
pub(crate) fn creates_plugin(path: &Path) -> bool {
    let bytes = fs::read(path).unwrap_or_default();
    let text = UTF_8.decode(&bytes).0;
    text.contains(SDK) && ["Plugin(", "new Plugin<"].iter().any(|call| text.contains(call))
}

/// Whether a file has Rego or a ConstraintTemplate.
pub(crate) fn is_policy(path: &Path) -> bool {
    let has_template = |bytes: Vec<u8>| UTF_8.decode(&bytes).0.contains("templates.gatekeeper.sh/");
    language_of(path) == Some(Language::Rego)
        && path.is_file()
        && (path.extension().is_some_and(|it| it.eq_ignore_ascii_case("rego"))
            || fs::read(path).is_ok_and(has_template))
}

impl Candidate {
    fn read(directory: &Path, name: String) -> Option<Self> {
        let path = directory.join(&name);
        let language =
            language_of(&path).filter(|_| path.is_file() && !is_ignored(&name) && !is_test(&name))?;
        let imported = match language {
            Language::Python => python_imports,
            Language::JavaScript => javascript_imports,
            Language::Rego => return None,
        };

        let bytes = fs::read(&path).ok()?;
        let text = UTF_8.decode(&bytes).0;
        let lines = text.lines().map(str::trim);
        Some(Self { name, imports: lines.flat_map(imported).map(str::to_owned).collect() })
    }

    fn imports(&self, other: &Self) -> bool {
        let module = first_name(&other.name);
        self.name != other.name && self.imports.iter().any(|imported| imported == module)
    }
}

/// Recognizes the names that pytest and JavaScript's test runners look for, and type declarations.
pub(crate) fn is_test(name: &str) -> bool {
    name.starts_with("test_")
        || name == "conftest.py"
        || ["_test.", ".test.", ".spec.", ".d."].iter().any(|part| name.contains(part))
}

fn python_imports(line: &str) -> Vec<&str> {
    match line.split_once(' ') {
        Some(("import", modules)) => modules.split(',').map(first_name).collect(),
        Some(("from", rest)) if rest.contains(" import") => vec![first_name(rest)],
        _ => Vec::new(),
    }
}

fn javascript_imports(line: &str) -> Vec<&str> {
    let mut parts = line.split(['"', '\'']);
    let before = parts.next().unwrap_or_default().trim_end();
    let is_import = !line.starts_with(['/', '*']) && (before.ends_with("from") || before == "import");
    parts.next().filter(|_| is_import).map(first_name).into_iter().collect()
}

/// Returns `a` for `a.b`, `a as b` and `./a/b.js`.
fn first_name(module: &str) -> &str {
    let module = module.trim_start().trim_start_matches("./");
    module.split(['.', '/', ' ', ';']).next().unwrap_or_default()
}
