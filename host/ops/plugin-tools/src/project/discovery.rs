//! Decides what a path means if no `orlop-plugin.json` describes it: a single file, or a directory of source files.

use super::{BuildPlan, Format, ManifestOrigin, PLAN_FILE, Project, ProjectError};
use crate::interpreters::Language;
use crate::languages::{Source, creates_plugin, find_plugins, is_policy, language_of};
use crate::sources::is_ignored;
use std::fs;
use std::path::{Path, PathBuf};

/// The files that stand for their directory.
const MAIN_FILES: [&str; 3] = ["plugin.py", "plugin.ts", "plugin.js"];
/// The limit of a manifest.
const MAX_NAME_LENGTH: usize = 63;

/// Whether a directory has a file that stands for it.
pub(crate) fn has_main_file(directory: &Path) -> bool {
    MAIN_FILES.iter().any(|name| directory.join(name).is_file())
}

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
    let has_main_file = !names.is_empty();

    // Beside a main file, a script that only uses the SDK may be one of its modules.
    let mut others = find_plugins(path);
    others.retain(|name| !names.contains(name) && (!has_main_file || creates_plugin(&path.join(name))));
    names.extend(others);

    let policies = policies(path);
    if names.is_empty() && !policies.is_empty() {
        return project(path, "", Language::Rego, true);
    }
    names.extend(policies);

    match &names[..] {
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

/// Returns the Rego files of a directory, and the ConstraintTemplates in it or in a subdirectory other than its tests.
fn policies(directory: &Path) -> Vec<String> {
    let top = entries(directory);
    let subdirectories = top.iter().filter(|path| !path.ends_with("tests") && !path.ends_with("target"));
    let below: Vec<PathBuf> = subdirectories.flat_map(|path| entries(path)).collect();
    let templates = below.iter().filter(|path| Format::of(path).is_some());

    let found = top.iter().chain(templates).filter(|path| is_policy(path));
    let mut names =
        Vec::from_iter(found.map(|path| path.strip_prefix(directory).unwrap_or(path).display().to_string()));
    names.sort();
    names
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.filter(|entry| !is_ignored(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect()
}
