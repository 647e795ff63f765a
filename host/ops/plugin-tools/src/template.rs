//! The templates of `orlop plugin new`.
//!
//! Each language has a directory `templates/LANGUAGE`. Its `language.json` becomes the `orlop-plugin.json` of the new
//! project (see [`crate::project`]). Its subdirectory `all` is used for every kind of plugin, and the subdirectory of a
//! kind overrides files of the same name. `templates/any` has the same layout and provides defaults for all languages.
//! These placeholders are replaced in file contents and file names:
//!
//! | placeholder | value |
//! |---|---|
//! | `{{name}}` | the project's name, such as `disk-type` |
//! | `{{snake}}` | `disk_type` |
//! | `{{camel}}` | `DiskType`: the type, and the manifest name of scheduler, admission and planner plugins |
//! | `{{kind}}` | `scheduler`, `controller`, `admission`, `cloud` or `planner` |
//! | `{{sdk}}` | the directory of the Rust SDK |
//! | `{{handlers}}` | the directory of the Rust crate for handlers |

pub mod types;
pub mod upgrade;

use orlop_plugin::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

/// The template directory that all languages share.
const ANY: &str = "any";

/// The languages whose SDK is part of an interpreter, with their main files.
const INTERPRETED: [(&str, &str); 3] =
    [("python", "plugin.py"), ("typescript", "plugin.ts"), ("js", "plugin.js")];

/// Why a project cannot be created. The user must change the arguments.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    /// There is no such template.
    #[error("there is no template for a {kind} plugin in `{language}`; available templates: {available}")]
    Missing {
        /// The requested language.
        language: String,
        /// The requested kind.
        kind: Kind,
        /// The available templates.
        available: String,
    },
    /// There is no such example.
    #[error("there is no example `{0}`")]
    UnknownExample(String),
    /// The name is invalid.
    #[error(
        "invalid plugin name `{name}`: it must consist of lowercase letters, digits and single '-' \
         characters, start with a letter and have at most 50 characters"
    )]
    Name {
        /// The requested name.
        name: String,
    },
    /// The project directory already exists.
    #[error("{} already exists; choose another name, or remove it", .path.display())]
    Exists {
        /// The directory.
        path: PathBuf,
    },
    /// A file cannot be written.
    #[error("cannot write {}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// The contents of files, by relative path.
type Files = BTreeMap<String, Vec<u8>>;

/// What a new project starts from.
#[derive(Clone, Debug)]
pub enum Origin {
    /// A template.
    Template {
        /// The name of a directory in `templates/`.
        language: String,
        /// The kind of plugin.
        kind: Kind,
    },
    /// One of [`examples`].
    Example(String),
}

/// The settings of a new project.
#[derive(Clone, Debug)]
pub struct New {
    /// The name of the directory and of the plugin.
    pub name: String,
    /// The files to start from.
    pub origin: Origin,
    /// The directory in which the project is created.
    pub parent: PathBuf,
    /// The directory of the Rust SDK. If `None`, the SDK embedded in this binary is copied to `sdk` in the project.
    pub sdk: Option<PathBuf>,
    /// The names of the built-in plugins and their objects, which the plugin must not get.
    pub reserved: Vec<String>,
}

/// Returns the kinds of plugin that have a template, by language.
#[must_use]
pub fn languages() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let mut out: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (path, _) in TEMPLATES {
        let mut parts = path.split('/');
        let (Some(language), Some(kind), Some(_)) = (parts.next(), parts.next(), parts.next()) else {
            continue;
        };
        if language != ANY && kind != "all" {
            out.entry(language).or_default().insert(kind);
        }
    }
    out
}

/// Returns the names of the examples embedded in this binary.
#[must_use]
pub fn examples() -> BTreeSet<&'static str> {
    EXAMPLES.iter().filter_map(|(path, _)| path.split('/').next()).collect()
}

impl New {
    /// Creates the project, and returns its directory and its files.
    ///
    /// # Errors
    /// [`TemplateError`]. Nothing is written if the template is missing or the directory exists.
    pub fn make(&self) -> Result<(PathBuf, Vec<String>), TemplateError> {
        check_name(&self.name)?;
        let files = match self.alternative_name()? {
            Some(name) => self.files_of_plugin(name)?,
            None => self.files()?,
        };
        let is_rust = files.contains_key("Cargo.toml");

        let directory = self.parent.join(&self.name);
        if directory.exists() {
            return Err(TemplateError::Exists { path: directory });
        }
        let mut written = Vec::new();
        for (path, bytes) in files {
            write(&directory.join(&path), &bytes)?;
            written.push(path);
        }
        // The clone's lockfile and toolchain save the author from downloading other versions.
        if is_rust && let Some(root) = self.sdk.as_deref().and_then(Path::parent).and_then(Path::parent) {
            for name in ["Cargo.lock", "rust-toolchain.toml"] {
                if let Ok(bytes) = fs::read(root.join(name)) {
                    write(&directory.join(name), &bytes)?;
                    written.push(name.to_owned());
                }
            }
        }
        if is_rust && self.sdk.is_none() {
            for (path, bytes) in SDK {
                write(&directory.join("sdk").join(path), bytes)?;
            }
            write(&directory.join("Cargo.lock"), include_bytes!("../../../../Cargo.lock"))?;
            written.extend(["sdk/", "Cargo.lock"].map(str::to_owned));
        }
        written.sort();
        Ok((directory, written))
    }

    /// Returns the name that the plugin gets instead of the project's, if that would conflict with a built-in plugin.
    ///
    /// # Errors
    /// If there is no such template or example.
    pub fn alternative_name(&self) -> Result<Option<String>, TemplateError> {
        let files = self.files()?;
        let written = files.get("manifest.json").and_then(|text| orlop_plugin::Manifest::parse(text).ok());
        let name = written.map_or_else(|| self.name.clone(), |manifest| manifest.name);

        // `NodeAffinity` and `node-affinity` get the same Plugin object.
        let letters = |name: &str| name.replace('-', "").to_ascii_lowercase();
        let is_reserved = self.reserved.iter().any(|reserved| letters(reserved) == letters(&name));
        Ok(is_reserved.then(|| format!("custom-{}", self.name)))
    }

    fn files(&self) -> Result<Files, TemplateError> {
        match &self.origin {
            Origin::Template { language, kind } => self.template(language, *kind),
            Origin::Example(name) => self.example(name),
        }
    }

    /// Returns the files for a plugin with another name. The module keeps the project's name, on which scripts rely.
    fn files_of_plugin(&self, name: String) -> Result<Files, TemplateError> {
        let plugin = Self { name, ..self.clone() };
        let mut files = plugin.files()?;

        let field = |field: &str, name: &str| format!("\"{field}\": \"{name}\"");
        let mut names = field("name", &self.name);
        if !files.contains_key("manifest.json") {
            names = format!("{names},\n  {}", field("manifestName", &plugin.name));
        }

        let module = |name: &str| format!("target/orlop/{name}.wasm");
        for (path, from, to) in [
            ("orlop-plugin.json", field("name", &plugin.name), names),
            ("README.md", module(&plugin.name), module(&self.name)),
        ] {
            if let Some(text) = files.get_mut(path) {
                *text = String::from_utf8_lossy(text).replace(&from, &to).into_bytes();
            }
        }
        Ok(files)
    }

    fn template(&self, language: &str, kind: Kind) -> Result<Files, TemplateError> {
        if !languages().get(language).is_some_and(|kinds| kinds.contains(kind.as_str())) {
            let all = languages().into_iter();
            let available: Vec<String> = all
                .map(|(l, kinds)| format!("{l} ({})", kinds.into_iter().collect::<Vec<_>>().join(", ")))
                .collect();
            return Err(TemplateError::Missing {
                language: language.to_owned(),
                kind,
                available: available.join("; "),
            });
        }

        let mut files = self.fill(language, kind.as_str());
        if has_interfaces(language) {
            add_wit(&mut files, kind);
        }
        // It would not follow the permissions that the code declares.
        if !files.contains_key("manifest.json") {
            files.remove("rbac.yaml");
        }
        Ok(files)
    }

    fn example(&self, name: &str) -> Result<Files, TemplateError> {
        let mut files: Files =
            below(EXAMPLES, name).map(|(path, bytes)| (path.to_owned(), bytes.to_vec())).collect();
        if let Some((language, _)) = INTERPRETED.iter().find(|(_, main)| files.contains_key(*main)) {
            files = self.fill(language, "all").into_iter().chain(files).collect();
        }

        let plan = files
            .get_mut("orlop-plugin.json")
            .ok_or_else(|| TemplateError::UnknownExample(name.to_owned()))?;
        let field = |name: &str| format!("\"name\": \"{name}\"");
        *plan = String::from_utf8_lossy(plan).replacen(&field(name), &field(&self.name), 1).into_bytes();

        // The build files of a Rust example refer to this repository's workspace.
        if files.contains_key("Cargo.toml") {
            let manifest =
                files.get("manifest.json").and_then(|text| orlop_plugin::Manifest::parse(text).ok());
            let mut build = self.fill(if manifest.is_some() { "rust" } else { "rust-handlers" }, "all");
            build.retain(|name, _| {
                name.starts_with('.') || ["Cargo.toml", "orlop-plugin.json"].contains(&name.as_str())
            });
            files.extend(build);
            if let Some(manifest) = manifest {
                add_wit(&mut files, manifest.kind);
            }
        }
        Ok(files)
    }

    /// Returns a template's files with their placeholders replaced.
    fn fill(&self, language: &str, kind: &str) -> Files {
        let mut words = vec![
            ("{{name}}", self.name.clone()),
            ("{{snake}}", self.name.replace('-', "_")),
            ("{{camel}}", camel(&self.name)),
            ("{{kind}}", kind.to_owned()),
        ];
        if language.starts_with("rust") {
            let (sdk, handlers) = match &self.sdk {
                Some(all) => (all.join("rust-raw"), all.join("rust")),
                None => ("sdk".into(), "sdk/handlers".into()),
            };
            words.push(("{{sdk}}", sdk.to_string_lossy().into_owned()));
            words.push(("{{handlers}}", handlers.to_string_lossy().into_owned()));
        }
        let fill = |text: &str| words.iter().fold(text.to_owned(), |t, (from, to)| t.replace(from, to));
        let mut files = BTreeMap::new();
        // Later files replace earlier ones: a kind overrides `all`, and a language overrides `any`.
        let of_kind = format!("{kind}/");
        let parts = [("language.json", "orlop-plugin.json"), ("all/", ""), (of_kind.as_str(), "")];
        for (directory, (from, to)) in [ANY, language].into_iter().flat_map(|f| parts.map(|part| (f, part))) {
            for (path, bytes) in TEMPLATES {
                let rest = path.strip_prefix(directory).and_then(|p| p.strip_prefix('/'));
                let Some(name) = rest.and_then(|p| p.strip_prefix(from)) else { continue };
                let filled = match std::str::from_utf8(bytes) {
                    Ok(text) => fill(text).into_bytes(),
                    Err(_) => bytes.to_vec(),
                };
                // `cargo install --git` parses every Cargo.toml in a repository, so a template's manifest ends in
                // `.in`.
                files.insert(fill(&format!("{to}{}", name.trim_end_matches(".in"))), filled);
            }
        }
        files
    }
}

fn has_interfaces(language: &str) -> bool {
    language != "rego" && INTERPRETED.iter().all(|(interpreted, _)| *interpreted != language)
}

/// Returns the files below a directory of an embedded table.
fn below<'a>(table: &'a [(&str, &[u8])], directory: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
    table
        .iter()
        .filter_map(move |(path, bytes)| Some((path.strip_prefix(directory)?.strip_prefix('/')?, *bytes)))
}

/// Adds the interfaces of a kind of plugin. If the template has them as a dependency, its own package is the root.
fn add_wit(files: &mut Files, kind: Kind) {
    let is_handler = kind == Kind::Controller && !files.contains_key("manifest.json");
    let kind = if is_handler { "handler" } else { kind.as_str() };

    // The Go SDK imports the steps whatever the kind of plugin.
    if !is_handler && files.contains_key("go.mod") {
        let steps = below(WIT, "handler").filter(|(path, _)| *path == "handler.wit");
        files.extend(steps.map(|(path, bytes)| (format!("wit/deps/handler/{path}"), bytes.to_vec())));
    }

    let has_root = files.contains_key(&format!("wit/deps/{kind}/{kind}.wit"));
    for (package, to) in [(kind, "wit"), ("extensions", "wit/deps/extensions")] {
        for (path, bytes) in
            below(WIT, package).filter(|(path, _)| !has_root || *path != format!("{kind}.wit"))
        {
            files.entry(format!("{to}/{path}")).or_insert_with(|| bytes.to_vec());
        }
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), TemplateError> {
    let failed = |source| TemplateError::Io { path: path.to_owned(), source };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(failed)?;
    }
    fs::write(path, bytes).map_err(failed)
}

fn check_name(name: &str) -> Result<(), TemplateError> {
    let good = name.len() <= 50
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && !name.ends_with('-')
        && !name.contains("--");
    if good { Ok(()) } else { Err(TemplateError::Name { name: name.to_owned() }) }
}

/// Converts `disk-type` to `DiskType`.
fn camel(name: &str) -> String {
    let word = |w: &str| {
        let mut letters = w.chars();
        letters
            .next()
            .map(|first| first.to_ascii_uppercase().to_string() + letters.as_str())
            .unwrap_or_default()
    };
    name.split('-').map(word).collect()
}

/// Finds the SDK of the repository clone that contains `from`.
#[must_use]
pub fn find_sdk(from: &Path) -> Option<PathBuf> {
    let candidates = from.ancestors().map(|dir| dir.join("plugins/sdk"));
    candidates.into_iter().find(|sdk| sdk.join("rust-raw/Cargo.toml").is_file())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::Project;
    use serde_json::Value;

    fn new(name: &str, language: &str, kind: Kind, parent: &Path) -> New {
        let sdk = Some(PathBuf::from("/clone/plugins/sdk"));
        New {
            name: name.into(),
            origin: Origin::Template { language: language.into(), kind },
            parent: parent.into(),
            sdk,
            reserved: ["node-affinity", "NodeAffinity", "job-controller"].map(str::to_owned).into(),
        }
    }

    #[test]
    fn a_plugin_does_not_get_the_name_of_a_built_in_one() {
        for (name, language, kind, expected) in [
            ("node-affinity", "python", Kind::Scheduler, "custom-node-affinity"),
            ("node-affinity", "rego", Kind::Admission, "custom-node-affinity"),
            ("node-affinity", "rust", Kind::Scheduler, "CustomNodeAffinity"),
            ("node-affinity", "rust", Kind::Controller, "node-affinity-controller"),
            ("job", "c", Kind::Controller, "custom-job-controller"),
            ("job", "go", Kind::Controller, "job"),
        ] {
            let parent = tempfile::tempdir().unwrap();
            new(name, language, kind, parent.path()).make().unwrap();
            let project = Project::load(&parent.path().join(name)).unwrap();

            let module = format!("target/orlop/{name}.wasm");
            assert!(project.module().ends_with(&module), "{language}");
            if has_interfaces(language) {
                assert!(fs::read_to_string(project.directory.join("README.md")).unwrap().contains(&module));
            }

            let written = project.manifest.map(|manifest| manifest.parsed.name);
            assert_eq!(written.or(project.plan.manifest_name).unwrap_or(project.plan.name), expected);
        }
    }

    #[test]
    fn every_template_is_filled_in() {
        let parent = tempfile::tempdir().unwrap();
        for (language, kinds) in languages() {
            for kind in kinds {
                let kind: Kind = serde_json::from_value(kind.into()).unwrap();
                let (directory, files) =
                    new(&format!("{language}-{kind}"), language, kind, parent.path()).make().unwrap();
                assert!(files.iter().any(|f| f == "orlop-plugin.json"), "{language}/{kind}");
                assert!(files.iter().any(|f| f.starts_with("tests/")), "{language}/{kind}: a golden test");
                let interfaces = [format!("wit/{kind}.wit"), "wit/handler.wit".to_owned()];
                assert_eq!(
                    interfaces.iter().any(|it| directory.join(it).is_file()),
                    has_interfaces(language)
                );
                assert_eq!(directory.join("wit/deps/types/types.wit").is_file(), has_interfaces(language));
                for file in files.iter().filter(|f| !f.starts_with("wit/")) {
                    let text = fs::read_to_string(directory.join(file)).unwrap();
                    for word in ["name", "snake", "camel", "kind", "sdk", "handlers"] {
                        assert!(
                            !text.contains(&format!("{{{{{word}}}}}")),
                            "{language}/{kind}/{file}: {text}"
                        );
                    }
                }
                let manifest = Project::load(&directory).unwrap().manifest;
                assert!(manifest.as_ref().is_none_or(|manifest| manifest.parsed.kind == kind));
                if INTERPRETED.iter().any(|(interpreted, _)| *interpreted == language) {
                    // The source, a test with its expected output, and two more.
                    assert!(files.len() <= 5, "{files:?}");
                    continue;
                }

                let readme = fs::read_to_string(directory.join("README.md")).unwrap();
                match kind {
                    Kind::Scheduler => {
                        assert!(
                            readme.contains(&format!("orlop plugin enable {language}-{kind}")),
                            "{readme}"
                        )
                    }
                    Kind::Controller if manifest.is_none() => assert!(readme.contains("--grant"), "{readme}"),
                    Kind::Controller => assert!(readme.contains("kubectl apply -f rbac.yaml"), "{readme}"),
                    Kind::Admission | Kind::Cloud | Kind::Planner => {}
                }
            }
        }
    }

    /// Without these permissions, a cluster rejects a newly created controller.
    #[test]
    fn every_controller_template_includes_the_rbac_it_needs() {
        let parent = tempfile::tempdir().unwrap();
        assert!(!languages().contains_key(ANY));
        for (language, _) in languages().into_iter().filter(|(_, kinds)| kinds.contains("controller")) {
            let (directory, _) = new(language, language, Kind::Controller, parent.path()).make().unwrap();
            let Some(manifest) = Project::load(&directory).unwrap().manifest.map(|file| file.parsed) else {
                assert!(!directory.join("rbac.yaml").exists(), "{language}: it would not follow the code");
                continue;
            };
            let text = fs::read_to_string(directory.join("rbac.yaml")).unwrap();
            let documents = orlop_yaml::documents(text.as_bytes());
            let objects: Vec<Value> = documents.map(|d| d.unwrap().parse().unwrap()).collect();
            let [role, binding] = objects.as_slice() else { panic!("{language}: {text}") };
            assert_eq!(binding["subjects"][0]["name"], format!("system:plugin:{}", manifest.name));
            assert_eq!(binding["roleRef"]["name"], role["metadata"]["name"]);
            let given = |resource: &str| -> Vec<&str> {
                let rules = role["rules"].as_array().unwrap().iter();
                let about =
                    rules.filter(|rule| rule["resources"].as_array().unwrap().contains(&resource.into()));
                about.flat_map(|rule| rule["verbs"].as_array().unwrap()).filter_map(Value::as_str).collect()
            };
            let section = &manifest.controller.as_ref().unwrap().0;
            for shown in ["watches", "inputs"].iter().flat_map(|list| section[list].as_array().unwrap()) {
                let resource = shown["resource"].as_str().unwrap();
                assert!(
                    ["list", "watch"].iter().all(|verb| given(resource).contains(verb)),
                    "{language}: {resource}"
                );
            }
            for permission in &manifest.permissions {
                for resource in &permission.resources {
                    let all = permission.verbs.iter().all(|verb| given(resource).contains(&verb.as_str()));
                    assert!(all, "{language}: {permission:?}");
                }
            }
        }
    }

    #[test]
    fn the_manifests_in_the_wit_are_accepted() {
        let mut found = 0;
        for (path, bytes) in WIT {
            let text = std::str::from_utf8(bytes).unwrap();
            let text: Vec<&str> =
                text.lines().map(|line| line.trim_start().trim_start_matches('/')).collect();
            let text = text.join("\n");
            let blocks = text.split("```json").skip(1).filter_map(|rest| rest.split("```").next());
            for block in blocks.filter(|block| block.contains("manifestVersion")) {
                let parsed = orlop_plugin::Manifest::parse(block.trim().as_bytes());
                assert!(parsed.is_ok(), "{path}: {}", parsed.unwrap_err());
                found += 1;
            }
        }
        assert!(found >= 3, "of controllers, of admission, and a full one");
    }

    #[test]
    fn invalid_arguments_are_rejected_before_anything_is_written() {
        let parent = tempfile::tempdir().unwrap();
        let missing = new("a", "cobol", Kind::Scheduler, parent.path()).make().unwrap_err().to_string();
        assert!(
            missing.contains("`cobol`")
                && missing.contains("rust (admission, cloud, controller, planner, scheduler)"),
            "{missing}"
        );
        for name in ["", "A", "a--b", "-a", "a-", "a/b", "1a"] {
            let error = new(name, "rust", Kind::Scheduler, parent.path()).make().unwrap_err();
            assert!(matches!(error, TemplateError::Name { .. }), "{name}");
        }
        fs::create_dir(parent.path().join("taken")).unwrap();
        let error = new("taken", "rust", Kind::Scheduler, parent.path()).make().unwrap_err();
        assert!(matches!(error, TemplateError::Exists { .. }));
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1, "nothing was written");
    }

    #[test]
    fn without_a_clone_the_sdk_is_copied() {
        let parent = tempfile::tempdir().unwrap();
        let homeless = New { sdk: None, ..new("a", "rust", Kind::Scheduler, parent.path()) };
        let manifest = fs::read_to_string(homeless.make().unwrap().0.join("sdk/Cargo.toml")).unwrap();
        assert!(
            manifest.contains(r#"path = "apimachinery""#) && !manifest.contains("workspace"),
            "{manifest}"
        );
    }

    #[test]
    fn every_example_becomes_a_project_outside_the_repository() {
        let parent = tempfile::tempdir().unwrap();
        assert!(examples().contains("go-tenants") && examples().contains("gang"));
        for example in examples() {
            let name = format!("my-{example}");
            let origin = Origin::Example(example.to_owned());
            let (directory, _) = New { origin, ..new(&name, "", Kind::Cloud, parent.path()) }.make().unwrap();

            let plan = Project::load(&directory).unwrap().plan;
            assert_eq!(plan.name, name);
            assert!(!format!("{plan:?}").contains("../../.."), "{plan:?}");
        }
    }

    #[test]
    fn type_names_are_camel_case() {
        assert_eq!(camel("disk-type"), "DiskType");
        assert_eq!(camel("a2-b"), "A2B");
    }
}
