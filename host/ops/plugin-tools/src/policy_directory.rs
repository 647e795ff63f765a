//! Decides whether a directory is one plugin or a directory of policies, and lists the policies.
//!
//! Invariant: an entry is skipped only if it cannot be a policy, such as a README. Every other entry is a policy, a part
//! of one, or an error.

use crate::languages::{creates_plugin, find_plugins, imported_modules, is_policy, is_test, language_of};
use crate::manifests::{self, Document, ManifestsError};
use crate::project::{Format, PLAN_FILE, Project, ProjectError, has_main_file};
use crate::sources::is_ignored;
use orlop_types::resources::ORLOP_GROUP;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The kind of a plugin's object.
pub const PLUGIN: &str = "Plugin";
/// The kind of a part of a module.
pub const CHUNK: &str = "PluginChunk";
/// The kind of an exception.
pub const EXCEPTION: &str = "PolicyException";

/// Replaces the extension of a policy in the name of its configuration file.
const CONFIG_EXTENSION: &str = "config.yaml";

/// `orlop` has the types for editors.
const SKIPPED_DIRECTORIES: [&str; 3] = ["orlop", "target", "tests"];
/// The settings of editors and package managers.
const SKIPPED_FILES: [&str; 4] = ["package-lock.json", "package.json", "pyrightconfig.json", "tsconfig.json"];
const SKIPPED_EXTENSIONS: [&str; 7] = ["cfg", "ini", "lock", "pyi", "sh", "toml", "txt"];

/// Why the policies of a directory are unknown. Its author must fix it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum DirectoryError {
    #[error(transparent)]
    Project(#[from] ProjectError),
    #[error(
        "{0} does not belong in a directory of policies; a file with a Plugin or a PolicyException can have only \
         these kinds and PluginChunk, in orlop.dev/v1"
    )]
    OtherKind(String),
    #[error("{0} has no `metadata.name`")]
    NoName(String),
    #[error(
        "cannot tell what these entries are:\n  {}\nA directory of policies holds source files, plugin projects, .wasm \
         modules, and files with Plugins or PolicyExceptions; move other entries to tests/ or elsewhere",
        .0.join("\n  ")
    )]
    Unclear(Vec<String>),
}

/// What a directory means.
#[derive(Debug)]
pub enum Contents {
    /// The directory is one plugin.
    Project {
        /// The entries that would be policies in a directory of policies, and are not part of this plugin.
        left_out: Vec<PathBuf>,
    },
    /// The directory has several plugins, or objects.
    Policies(PolicyDirectory),
}

/// The entries of a directory of policies.
#[derive(Debug, Default)]
pub struct PolicyDirectory {
    /// The source files, projects and modules, sorted by name.
    pub plugins: Vec<PathBuf>,
    /// The Plugins, PluginChunks and PolicyExceptions.
    pub objects: Vec<Document>,
    /// The entries that must turn out to be a part of a plugin.
    unclear: Vec<Unclear>,
}

#[derive(Debug)]
struct Unclear {
    path: PathBuf,
    reason: String,
}

enum Entry {
    Plugin,
    Objects(Vec<Document>),
    Skipped,
    /// Holds the reason why it is not a policy.
    Unclear(String),
}

/// Reads a directory.
///
/// # Errors
/// If it cannot be read, or has no plugin and no object.
pub fn read(directory: &Path) -> Result<Contents, DirectoryError> {
    let is_explicit = directory.join(PLAN_FILE).exists() || has_main_file(directory);
    let project = match Project::load(directory) {
        Ok(project) => Some(project),
        Err(ProjectError::SeveralPlugins { .. } | ProjectError::NoPlugin(_)) if !is_explicit => None,
        Err(error) => return Err(error.into()),
    };
    if is_explicit {
        let left_out = entries(directory)?.into_iter().filter(|path| has_kind(path, EXCEPTION)).collect();
        return Ok(Contents::Project { left_out });
    }

    let found = PolicyDirectory::scan(directory)?;
    match project {
        Some(project) if !found.rules_out(&project) => {
            Ok(Contents::Project { left_out: found.left_out_of(&project) })
        }
        _ if found.plugins.is_empty() && found.objects.is_empty() => {
            found.check_unclear(&BTreeSet::new())?;
            Err(ProjectError::NoPlugin(directory.to_owned()).into())
        }
        _ => found.checked().map(Contents::Policies),
    }
}

/// Returns the file beside a policy that has its configuration.
#[must_use]
pub fn config_of(policy: &Path) -> Option<PathBuf> {
    Some(policy.with_extension(CONFIG_EXTENSION)).filter(|file| file.is_file())
}

impl PolicyDirectory {
    /// Returns the policies that consist of one source file, project or module.
    #[must_use]
    pub fn of_plugin(path: &Path) -> Self {
        Self { plugins: vec![path.to_owned()], ..Self::default() }
    }

    /// Returns the policies of one file, which may have objects.
    ///
    /// # Errors
    /// If it has objects that are not policies.
    pub fn of_file(path: &Path) -> Result<Self, DirectoryError> {
        match Format::of(path).map(|_| objects(path)) {
            Some(Entry::Objects(objects)) => Self { objects, ..Self::default() }.checked(),
            _ => Ok(Self::of_plugin(path)),
        }
    }

    /// Checks that each entry that is not a policy belongs to one. `packed` has the files of the built plugins.
    ///
    /// # Errors
    /// Lists the other entries.
    pub fn check_unclear(&self, packed: &BTreeSet<PathBuf>) -> Result<(), DirectoryError> {
        let unclear = self.unclear.iter().filter(|it| !packed.iter().any(|file| file.starts_with(&it.path)));
        let lines = Vec::from_iter(unclear.map(|it| format!("{}: {}", it.path.display(), it.reason)));
        if lines.is_empty() { Ok(()) } else { Err(DirectoryError::Unclear(lines)) }
    }

    fn scan(directory: &Path) -> Result<Self, DirectoryError> {
        let scripts = find_plugins(directory);
        let imported = imported_modules(directory);

        let mut found = Self::default();
        for path in entries(directory)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_imported = imported.contains(name.split('.').next().unwrap_or_default());
            let entry = if path.is_dir() {
                subdirectory(&path, &name, is_imported)
            } else if scripts.contains(&name) {
                Entry::Plugin
            } else {
                file(&path, &name, is_imported)
            };

            match entry {
                Entry::Plugin => found.plugins.push(path),
                Entry::Objects(objects) => found.objects.extend(objects),
                Entry::Skipped => {}
                Entry::Unclear(reason) => found.unclear.push(Unclear { path, reason }),
            }
        }

        let configs = Vec::from_iter(found.plugins.iter().filter_map(|path| config_of(path)));
        found.unclear.retain(|entry| !configs.contains(&entry.path));
        Ok(found)
    }

    /// Whether the directory has policies that show that it is not meant as this one plugin.
    fn rules_out(&self, project: &Project) -> bool {
        // A plugin in Rego has every file below its directory, so it cannot have objects or other projects.
        let has_other_projects = || self.plugins.iter().any(|path| is_other_than_rego(path));
        self.objects.iter().any(|object| object.is(ORLOP_GROUP, EXCEPTION))
            || self.plugins.iter().any(|path| config_of(path).is_some())
            || project.is_rego()
                && (!self.objects.is_empty()
                    || self.plugins.iter().all(|it| it.is_dir()) && has_other_projects())
    }

    fn left_out_of(&self, project: &Project) -> Vec<PathBuf> {
        let main = project.source.as_ref().map(|source| source.directory.join(&source.main));
        let is_left_out = |path: &&PathBuf| {
            Some(*path) != main.as_ref() && (!project.is_rego() || is_other_than_rego(path))
        };
        let has_exceptions = |path: &&PathBuf| {
            manifests::files(path, false).is_ok_and(|files| files.iter().any(|it| has_kind(it, EXCEPTION)))
        };

        let mut paths = BTreeSet::from_iter(self.plugins.iter().filter(is_left_out).cloned());
        paths.extend(self.objects.iter().map(|object| PathBuf::from(&object.file)));
        paths.extend(self.unclear.iter().map(|it| &it.path).filter(has_exceptions).cloned());
        Vec::from_iter(paths)
    }

    fn checked(self) -> Result<Self, DirectoryError> {
        for object in &self.objects {
            if !is_policy_object(object) || object.gvk.version != "v1" {
                return Err(DirectoryError::OtherKind(object.to_string()));
            }
            if object.name().is_empty() {
                return Err(DirectoryError::NoName(object.to_string()));
            }
        }
        Ok(self)
    }
}

/// Returns the entries that are not hidden, sorted by name.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, ProjectError> {
    let unreadable = |source| ProjectError::Io { path: directory.to_owned(), source };

    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        if !name.as_encoded_bytes().starts_with(b".") && !is_ignored(&name.to_string_lossy()) {
            paths.push(directory.join(name));
        }
    }
    paths.sort();
    Ok(paths)
}

fn subdirectory(path: &Path, name: &str, is_imported: bool) -> Entry {
    if path.join(PLAN_FILE).exists() && name != "tests" {
        return Entry::Plugin;
    }
    if SKIPPED_DIRECTORIES.contains(&name) || path.join("pyvenv.cfg").exists() {
        return Entry::Skipped;
    }

    // The modules of an imported package may use the SDK too, so only a main file makes it a plugin.
    match Project::load(path) {
        Ok(_) if !is_imported || has_main_file(path) => Entry::Plugin,
        Ok(_) => {
            Entry::Unclear("it looks like a plugin, but a file imports a module of this name".to_owned())
        }
        Err(ProjectError::NoPlugin(_)) if is_imported => Entry::Skipped,
        Err(ProjectError::NoPlugin(_)) => Entry::Unclear("it is not a plugin project".to_owned()),
        Err(error) => Entry::Unclear(error.to_string()),
    }
}

fn file(path: &Path, name: &str, is_imported: bool) -> Entry {
    let unclear = |reason: &str| Entry::Unclear(reason.to_owned());
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if !path.is_file() {
        return unclear("it is a broken link, or not a regular file");
    }
    if extension.is_empty() || SKIPPED_EXTENSIONS.contains(&&*extension) || SKIPPED_FILES.contains(&name) {
        return Entry::Skipped;
    }

    if Format::of(path).is_some() {
        objects(path)
    } else if extension == "wasm" || name.ends_with(".wasm.gz") {
        Entry::Plugin
    } else if language_of(path).is_none() {
        unclear("no kind of policy has this extension")
    } else if is_test(name) && creates_plugin(path) {
        unclear("it creates a plugin, but has the name of a test")
    } else if is_test(name) {
        Entry::Skipped
    } else if is_policy(path) {
        Entry::Plugin
    } else if is_imported {
        Entry::Skipped
    } else {
        unclear("it does not use the SDK, and no policy imports it")
    }
}

fn objects(path: &Path) -> Entry {
    match manifests::read(path) {
        // This comes first, because a printed Plugin can have the text of a ConstraintTemplate.
        Ok(objects) if objects.iter().any(is_policy_object) => Entry::Objects(objects),
        _ if is_policy(path) => Entry::Plugin,
        Ok(_) => Entry::Unclear("it has no Plugin, PolicyException or ConstraintTemplate".to_owned()),
        Err(ManifestsError::Io { source, .. }) => Entry::Unclear(source.to_string()),
        Err(error) => Entry::Unclear(error.to_string()),
    }
}

fn is_policy_object(object: &Document) -> bool {
    [PLUGIN, CHUNK, EXCEPTION].iter().any(|kind| object.is(ORLOP_GROUP, kind))
}

fn has_kind(path: &Path, kind: &str) -> bool {
    Format::of(path).is_some()
        && manifests::read(path).is_ok_and(|objects| objects.iter().any(|it| it.is(ORLOP_GROUP, kind)))
}

fn is_other_than_rego(path: &Path) -> bool {
    !Project::load(path).is_ok_and(|project| project.is_rego())
}

#[cfg(test)]
mod tests;
