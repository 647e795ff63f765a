//! Decides what a path means if no `orlop-plugin.json` describes it: a single file, or a directory of source files.

use super::{BuildPlan, ManifestOrigin, PLAN_FILE, Project, ProjectError};
use crate::interpreters::Language;
use crate::languages::{Source, find_plugins, language_of};
use crate::sources::is_ignored;
use std::fs;
use std::path::{Path, PathBuf};

/// The files that stand for their directory.
const MAIN_FILES: [&str; 3] = ["plugin.py", "plugin.ts", "plugin.js"];
/// The limit of a manifest.
const MAX_NAME_LENGTH: usize = 63;

pub(super) fn file(path: &Path) -> Result<Project, ProjectError> {
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| ProjectError::Name(path.to_owned()))?;
    let language = language_of(path).ok_or_else(|| ProjectError::NotAPlugin(path.to_owned()))?;

    let is_main = MAIN_FILES.contains(&name);
    if directory.join(PLAN_FILE).exists() {
        let plan = BuildPlan::load(directory)?;
        if name == PLAN_FILE || plan.main.map_or(is_main, |main| main == name) {
            return Project::load(directory);
        }
        return project(directory, name, language, false);
    }
    project(directory, name, language, is_main)
}

pub(super) fn directory(path: &Path) -> Result<Project, ProjectError> {
    let mut names = Vec::from_iter(MAIN_FILES.map(str::to_owned));
    names.retain(|name| path.join(name).is_file());
    if names.is_empty() {
        names = find_plugins(path);
    }

    match &names[..] {
        [] if has_policies(path) => project(path, "", Language::Rego, true),
        [] => Err(ProjectError::NoPlugin(path.to_owned())),
        [main] => {
            let language = language_of(Path::new(main));
            project(path, main, language.ok_or_else(|| ProjectError::NotAPlugin(path.join(main)))?, true)
        }
        _ => Err(ProjectError::SeveralPlugins { directory: path.to_owned(), names }),
    }
}

fn project(
    directory: &Path,
    main: &str,
    language: Language,
    is_directory: bool,
) -> Result<Project, ProjectError> {
    let name = if is_directory {
        let unreadable = |source| ProjectError::Io { path: directory.to_owned(), source };
        let path = directory.canonicalize().map_err(unreadable)?;
        plugin_name(path.file_name().and_then(|name| name.to_str())).ok_or(ProjectError::Name(path))?
    } else {
        let path = directory.join(main);
        plugin_name(path.file_stem().and_then(|name| name.to_str())).ok_or(ProjectError::Name(path))?
    };

    let plan = BuildPlan { name, manifest: ManifestOrigin::Generated, ..BuildPlan::default() };
    let directory = directory.to_owned();
    let source = Source {
        language,
        directory: directory.clone(),
        main: main.to_owned(),
        is_directory,
        ignore: Vec::new(),
    };
    Ok(Project { directory, plan, manifest: None, source: Some(source), has_plan_file: false })
}

/// Converts `My_Rule` and `MyRule` to `my-rule`, which is also a valid name of an object.
fn plugin_name(file_name: Option<&str>) -> Option<String> {
    let file_name = file_name.filter(|name| name.is_ascii())?;

    let mut spaced = String::new();
    for letter in file_name.chars() {
        if letter.is_ascii_uppercase() && spaced.ends_with(|last: char| last.is_ascii_lowercase()) {
            spaced.push(' ');
        }
        spaced.push(if letter.is_ascii_alphanumeric() { letter } else { ' ' });
    }

    let name = Vec::from_iter(spaced.split_whitespace()).join("-").to_ascii_lowercase();
    (1..=MAX_NAME_LENGTH).contains(&name.len()).then_some(name)
}

/// Whether a directory has Rego, or a ConstraintTemplate in itself or in a subdirectory other than its tests.
fn has_policies(directory: &Path) -> bool {
    let top = entries(directory);
    let subdirectories = top.iter().filter(|path| !path.ends_with("tests"));
    let below: Vec<PathBuf> = subdirectories.flat_map(|path| entries(path)).collect();

    let is_template = |path: &PathBuf| {
        language_of(path) == Some(Language::Rego)
            && path.is_file()
            && fs::read(path)
                .is_ok_and(|text| String::from_utf8_lossy(&text).contains("templates.gatekeeper.sh/"))
    };
    top.iter().any(|path| path.extension().is_some_and(|extension| extension == "rego"))
        || top.iter().chain(&below).any(is_template)
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.filter(|entry| !is_ignored(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect()
}
