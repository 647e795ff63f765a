//! `orlop plugin upgrade`: replaces a project's copy of the SDK.
//!
//! An edited copy cannot be told from that of another release, so everything that is replaced is kept in a backup.
//! The file that identifies what to do is changed last, so that another run completes an interrupted one.

mod backup;
#[cfg(test)]
mod tests;

use super::{Files, New, Origin, SDK, TemplateError};
use crate::json_file;
use crate::project::{Project, ProjectError};
use crate::sources::is_ignored;
use backup::Backup;
use orlop_plugin::Kind;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

const MANIFEST: &str = "manifest.json";

/// The file in `wit/` by which the kind of a plugin without a manifest is known.
const INTERFACES: [(&str, Kind); 4] = [
    ("handler.wit", Kind::Controller),
    ("controller.wit", Kind::Controller),
    ("admission.wit", Kind::Admission),
    ("scheduler.wit", Kind::Scheduler),
];

/// Why a project cannot be upgraded. Only after [`Self::Io`] has it been changed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum UpgradeError {
    #[error(transparent)]
    Project(#[from] ProjectError),
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("{} has no copy of an SDK that `orlop plugin new` has written, so it cannot be upgraded", .0.display())]
    NoCopy(PathBuf),
    #[error("cannot tell the kind of plugin, because {} lacks its interface; restore that directory", .0.display())]
    UnknownKind(PathBuf),
    #[error("cannot access {}; fix the cause, and repeat the command", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// What an upgrade has done to a file or directory of the project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// It has this release's contents.
    Replaced(String),
    /// The plugin implements another version of its interface, so its source may have to change.
    World {
        /// The previous world.
        from: String,
        /// The current world.
        to: String,
    },
}

/// The result of [`upgrade`].
#[derive(Debug, Default)]
pub struct Upgraded {
    /// Empty if the project was up to date.
    pub changes: Vec<Change>,
    /// The directory with the previous files.
    pub backup: Option<PathBuf>,
}

/// Upgrades the project at a path.
///
/// # Errors
/// [`UpgradeError`]
pub fn upgrade(path: &Path) -> Result<Upgraded, UpgradeError> {
    let project = Project::load(path)?;
    if project.source.is_some() {
        return Ok(Upgraded::default());
    }

    let mut backup = Backup::new(&project.directory);
    let changes = refresh(&project, &mut backup)?;
    Ok(Upgraded { changes, backup: backup.into_directory() })
}

fn refresh(project: &Project, backup: &mut Backup) -> Result<Vec<Change>, UpgradeError> {
    let language = template_of(project).ok_or_else(|| UpgradeError::NoCopy(project.directory.clone()))?;
    let kind = kind_of(project, backup)?;
    let new = New {
        name: project.plan.name.clone(),
        origin: Origin::Template { language: language.to_owned(), kind },
        parent: PathBuf::new(),
        sdk: None,
        reserved: Vec::new(),
    };
    let mut files = new.files()?;
    if language.starts_with("rust") {
        files.extend(SDK.iter().map(|(path, bytes)| (format!("sdk/{path}"), bytes.to_vec())));
    }

    let mut changes = Vec::new();
    for (name, contents) in copied_entries(&files) {
        if !is_current(&project.directory, name, &contents) {
            backup.replace(name, &contents)?;
            changes.push(Change::Replaced(name.to_owned()));
        }
    }
    changes.extend(update_world(project, &files, backup)?);
    Ok(changes)
}

/// Returns the template whose SDK the project's build uses.
fn template_of(project: &Project) -> Option<&'static str> {
    let mentions = |file: &str, text: &str| {
        let contents = fs::read_to_string(project.directory.join(file)).unwrap_or_default();
        String::from_iter(contents.split_whitespace()).replace('\'', "\"").contains(text)
    };

    if mentions("go.mod", "orlop.dev/sdk=>./sdk") {
        Some("go")
    } else if mentions("Cargo.toml", "path=\"sdk/handlers\"") {
        Some("rust-handlers")
    } else if mentions("Cargo.toml", "path=\"sdk\"") {
        Some("rust")
    } else {
        project.plan.build.iter().flatten().any(|word| word == "orlop.c").then_some("c")
    }
}

fn kind_of(project: &Project, backup: &Backup) -> Result<Kind, UpgradeError> {
    if let Some(manifest) = &project.manifest {
        return Ok(manifest.parsed.kind);
    }

    // An interrupted upgrade may have moved the directory.
    let own = project.directory.join("wit");
    let mut directories =
        [own.clone()].into_iter().chain(backup.earlier().map(|earlier| earlier.join("wit")));
    let found = directories.find_map(|wit| INTERFACES.into_iter().find(|(name, _)| wit.join(name).is_file()));
    found.map(|(_, kind)| kind).ok_or(UpgradeError::UnknownKind(own))
}

/// Groups the files of a template that are not the author's by the entry of the project's directory that has them.
fn copied_entries(files: &Files) -> BTreeMap<&str, Files> {
    let mut entries: BTreeMap<&str, Files> = BTreeMap::new();
    for (path, bytes) in files {
        let name = path.split('/').next().unwrap_or(path);
        let is_c_library = name != "plugin.c" && (name.ends_with(".c") || name.ends_with(".h"));
        if is_c_library || ["sdk", "wit"].contains(&name) {
            entries.entry(name).or_default().insert(path.clone(), bytes.clone());
        }
    }
    entries
}

/// Whether an entry has these files, and no others except those that tools leave behind.
fn is_current(project: &Path, name: &str, files: &Files) -> bool {
    let mut pending = vec![name.to_owned()];
    while let Some(path) = pending.pop() {
        if files.contains_key(&path) {
            continue;
        }
        if !files.keys().any(|file| Path::new(file).starts_with(&path)) {
            return false;
        }

        let entries = fs::read_dir(project.join(&path)).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        pending.extend(
            names.filter(|name| !is_ignored(name) && name != "target").map(|name| format!("{path}/{name}")),
        );
    }
    files.iter().all(|(path, bytes)| fs::read(project.join(path)).is_ok_and(|found| found == *bytes))
}

/// Sets the version of the world in a written manifest to the one that the SDK implements.
fn update_world(
    project: &Project,
    template: &Files,
    backup: &mut Backup,
) -> Result<Vec<Change>, UpgradeError> {
    let current = template.get(MANIFEST).and_then(|text| orlop_plugin::Manifest::parse(text).ok());
    let Some((own, current)) = project.manifest.as_ref().zip(current) else { return Ok(Vec::new()) };

    let from = own.parsed.world.clone();
    let to = match (from.split_once('@'), current.world.split_once('@')) {
        (Some((world, old)), Some((_, new))) if old != new => format!("{world}@{new}"),
        _ => return Ok(Vec::new()),
    };

    // Replacing the text keeps the author's layout.
    let path = project.directory.join(MANIFEST);
    let mut manifest = read_json(&path)?;
    manifest["world"] = to.as_str().into();
    let edited = fs::read_to_string(&path).unwrap_or_default().replace(&from, &to);
    let is_exact = json_file::parse::<Value>(edited.as_bytes()).is_ok_and(|parsed| parsed == manifest);

    backup.rewrite(MANIFEST, &if is_exact { edited } else { format!("{manifest:#}\n") })?;
    Ok(vec![Change::Replaced(MANIFEST.to_owned()), Change::World { from, to }])
}

fn read_json(path: &Path) -> Result<Value, UpgradeError> {
    let text = fs::read(path).map_err(inaccessible(path))?;
    Ok(json_file::parse(&text).map_err(|source| ProjectError::Malformed { path: path.to_owned(), source })?)
}

fn inaccessible(path: &Path) -> impl FnOnce(io::Error) -> UpgradeError {
    move |source| UpgradeError::Io { path: path.to_owned(), source }
}
