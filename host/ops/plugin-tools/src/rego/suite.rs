//! Runs the `Suite` files of `gator verify` with the interpreter that a cluster runs.
//!
//! As in gator, each test has only its own template and constraint, and objects get no defaults.

mod assertion;
mod review;

use super::files::{self, Document, Files};
use super::program::{Program, SyncedKind};
use super::template::Template;
use super::{RegoError, constraint};
use crate::head::Head;
use crate::project::BuildPlan;
use crate::sections;
use crate::workbench::Workbench;
use assertion::Assertion;
use orlop_apimachinery::ErrorChain;
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::{Compiled, Slot};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const TEMPLATES: &str = "templates.gatekeeper.sh";
const CONSTRAINTS: &str = "constraints.gatekeeper.sh";
const OPERATIONS: [&str; 4] = ["CREATE", "UPDATE", "DELETE", "CONNECT"];

/// The manifest of the interpreter without a program.
const MANIFEST: &[u8] = br#"{"manifestVersion": 1, "name": "suite", "kind": "admission", "queries": {},
    "world": "orlop:admission/admission@2.0.0", "limits": {"deadlineMilliseconds": 1000, "memoryBytes": 268435456},
    "admission": {"phases": ["validate"], "rules": [{"operations": ["*"], "apiGroups": ["*"], "resources": ["*"]}]}}"#;

/// A list of tests, whose paths are relative to its file.
pub struct Suite {
    document: Document,
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    tests: Vec<Test>,
    #[serde(default)]
    skip: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Test {
    name: String,
    template: PathBuf,
    constraint: PathBuf,
    cases: Vec<Case>,
    /// Expects that the constraint does not match the template's schema.
    invalid: bool,
    skip: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Case {
    name: String,
    object: PathBuf,
    inventory: Vec<PathBuf>,
    assertions: Vec<Assertion>,
    skip: bool,
}

/// The result of a case, or of a test whose cases did not run.
#[derive(Debug)]
pub struct CaseResult {
    /// The suite's file, the test and the case.
    pub name: String,
    /// What happened.
    pub outcome: Outcome,
    /// Whether the policy reported a violation.
    pub has_violations: bool,
    /// The output of `print`.
    pub log: Vec<String>,
}

/// Whether a case has passed.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All assertions hold.
    Passed,
    /// It has `skip: true`.
    Skipped,
    /// Holds the reason.
    Failed(String),
}

/// The compiled interpreter.
pub struct Runner<'a> {
    workbench: &'a Workbench,
    interpreter: Compiled,
}

/// Loads the suites in a file, or below a directory.
///
/// # Errors
/// If a file cannot be read, or a suite is invalid.
pub fn load(path: &Path) -> Result<Vec<Suite>, RegoError> {
    let ignored = BuildPlan::load(path).map(|plan| plan.ignore).unwrap_or_default();
    Ok(Files::scan(path, &ignored)?.suites)
}

impl Suite {
    pub(super) fn new(document: Document) -> Result<Self, RegoError> {
        let mut fields = document.value.as_object().cloned().unwrap_or_default();
        fields.retain(|name, _| !["apiVersion", "kind", "metadata"].contains(&name.as_str()));
        Ok(Self { spec: document.decode(&fields.into())?, document })
    }

    /// Returns the suite's own file, and all that it refers to.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        let policies = self.spec.tests.iter().flat_map(|test| [&test.template, &test.constraint]);
        policies.map(|file| self.resolve(file)).chain(self.test_data()).chain([self.document.path.clone()])
    }

    /// Returns the files that are not policies to enforce.
    pub(super) fn test_data(&self) -> impl Iterator<Item = PathBuf> {
        let cases = self.spec.tests.iter().flat_map(|test| &test.cases);
        let objects = cases.flat_map(|case| case.inventory.iter().chain([&case.object]));
        let invalid = self.spec.tests.iter().filter(|test| test.invalid).map(|test| &test.constraint);
        objects.chain(invalid).map(|file| self.resolve(file))
    }

    fn resolve(&self, file: &Path) -> PathBuf {
        self.document.path.with_file_name(file)
    }

    fn read(&self, file: &Path) -> Result<Vec<Document>, RegoError> {
        if file.as_os_str().is_empty() {
            return Err(self
                .document
                .invalid("a test needs a `template` and a `constraint`, and a case an `object`"));
        }
        files::read(&self.resolve(Path::new("")), &self.resolve(file))
    }

    fn read_one(&self, file: &Path) -> Result<Document, RegoError> {
        match <[_; 1]>::try_from(self.read(file)?) {
            Ok([document]) => Ok(document),
            Err(_) => Err(self.document.invalid(format!("{} must have exactly one object", file.display()))),
        }
    }

    /// Reads a template or a constraint, which can share a file with objects of other API groups.
    fn read_policy(&self, file: &Path, group: &str) -> Result<Document, RegoError> {
        let documents = self.read(file)?.into_iter().filter(|document| document.group() == group);
        match <[_; 1]>::try_from(documents.collect::<Vec<_>>()) {
            Ok([document]) => Ok(document),
            Err(_) => self.read_one(file),
        }
    }

    fn inventory(&self, case: &Case) -> Result<Vec<Value>, RegoError> {
        let files = case.inventory.iter().map(|file| self.read(file)).collect::<Result<Vec<_>, _>>()?;
        Ok(files.into_iter().flatten().map(|document| document.value).collect())
    }
}

impl<'a> Runner<'a> {
    /// Compiles the interpreter, unless the workbench's cache has it.
    ///
    /// # Errors
    /// If the binary has no interpreter.
    pub fn new(workbench: &'a Workbench) -> Result<Self, RegoError> {
        let wasm = sections::with_manifest(super::with_interpreter(workbench, &[])?, MANIFEST);
        Ok(Self { workbench, interpreter: workbench.load(&wasm).map_err(RegoError::Interpreter)? })
    }

    /// Runs all tests of a suite.
    #[must_use]
    pub fn run(&self, suite: &Suite) -> Vec<CaseResult> {
        let mut results = Vec::new();
        let mut report = |name: &str, outcome: Result<Outcome, RegoError>, has_violations: bool| {
            results.push(CaseResult {
                name: format!("{}: {name}", suite.document.file),
                outcome: outcome.unwrap_or_else(|error| Outcome::Failed(ErrorChain(&error).to_string())),
                has_violations,
                log: self.workbench.take_log(),
            });
        };

        for test in &suite.spec.tests {
            if suite.spec.skip || test.skip {
                report(&test.name, Ok(Outcome::Skipped), false);
            } else if test.invalid {
                report(&test.name, expect_invalid(suite, test), false);
            } else {
                match self.start(suite, test) {
                    Ok(mut slot) => {
                        for case in &test.cases {
                            let name = format!("{}/{}", test.name, case.name);
                            if case.skip {
                                report(&name, Ok(Outcome::Skipped), false);
                                continue;
                            }

                            let messages = violations(&mut slot, suite, case);
                            let has_violations = messages.as_ref().is_ok_and(|messages| !messages.is_empty());
                            report(
                                &name,
                                messages.map(|messages| check_assertions(case, &messages)),
                                has_violations,
                            );
                        }
                    }
                    Err(error) => report(&test.name, Err(error), false),
                }
            }
        }
        results
    }

    fn start(&self, suite: &Suite, test: &Test) -> Result<Slot<AdmissionWorld>, RegoError> {
        let mut template = Template::new(&suite.read_policy(&test.template, TEMPLATES)?, &OPERATIONS)?;
        let constraint = constraint::read(&suite.read_policy(&test.constraint, CONSTRAINTS)?, &template)?;
        template.compiled.constraints.push(constraint);

        // Every object of an inventory is synced. Its kind serves as the name of its resource.
        let mut synced = BTreeSet::new();
        for case in test.cases.iter().filter(|case| !case.skip) {
            for object in suite.inventory(case)? {
                let Head { api_version, kind, .. } = Head::of(&object);
                synced.insert(SyncedKind {
                    api_version: api_version.to_owned(),
                    kind: kind.to_owned(),
                    resource: Some(kind.to_owned()),
                });
            }
        }

        let program = Program {
            templates: vec![template.compiled],
            synced: Vec::from_iter(synced),
            ..Program::default()
        };
        self.workbench
            .open_slot(&self.interpreter, &json!(program))
            .map_err(|failure| RegoError::Evaluation(failure.message))
    }
}

fn expect_invalid(suite: &Suite, test: &Test) -> Result<Outcome, RegoError> {
    let template = Template::new(&suite.read_policy(&test.template, TEMPLATES)?, &OPERATIONS)?;
    match constraint::read(&suite.read_policy(&test.constraint, CONSTRAINTS)?, &template) {
        Err(RegoError::Schema { .. }) => Ok(Outcome::Passed),
        Err(other) => Err(other),
        Ok(_) => Ok(Outcome::Failed("the test has `invalid: true`, but the constraint is valid".to_owned())),
    }
}

fn violations(slot: &mut Slot<AdmissionWorld>, suite: &Suite, case: &Case) -> Result<Vec<String>, RegoError> {
    if case.assertions.is_empty() {
        return Err(suite.document.invalid("a case needs `assertions`"));
    }

    review::violations(slot, &suite.read_one(&case.object)?, &suite.inventory(case)?)
}

fn check_assertions(case: &Case, messages: &[String]) -> Outcome {
    let failure = case.assertions.iter().find_map(|assertion| assertion.failure(messages));
    failure.map_or(Outcome::Passed, Outcome::Failed)
}
