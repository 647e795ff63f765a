//! `docs/reference/api-support.md`: what of Kubernetes' API is served, resource by resource. Also the generated part of
//! `docs/reference/compatibility.md`.
//!
//! `data/kubernetes-v1.36.txt` has the groups, resources and verbs that Kubernetes v1.36 serves where nobody switches on more.

use crate::{Resource, built_in};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

const KUBERNETES: &str = include_str!("../data/kubernetes-v1.36.txt");

/// Set by `cargo xtask api-support`.
const WRITE: &str = "ORLOP_WRITE_API_SUPPORT";

const HEAD: &str = "\
# What is there of Kubernetes' API

Every resource, subresource and verb that Kubernetes v1.36 serves by default.
`cargo xtask api-support` writes this page, and a test keeps it current.

A kind that is missing is refused by its name, and nothing of it is stored: `kubectl` says `no matches for kind`, and any other client gets a 404.

";

type Verbs = BTreeSet<&'static str>;

/// Verbs by resource or subresource, by group and version in the order of the file.
fn kubernetes() -> Vec<(&'static str, Vec<(&'static str, Verbs)>)> {
    let mut groups: Vec<(&str, Vec<(&str, Verbs)>)> = Vec::new();
    for line in KUBERNETES.lines() {
        let Some(resource) = line.strip_prefix("  ") else {
            groups.push((line, Vec::new()));
            continue;
        };
        let mut words = resource.split(' ');
        let name = words.next().unwrap();
        groups.last_mut().unwrap().1.push((name, words.collect()));
    }
    groups
}

/// The same of a row that is served.
fn served(row: &Resource) -> impl Iterator<Item = ((String, String), Verbs)> {
    let (group, name) = (row.gvr.api_version(), row.gvr.resource.to_string());
    let subresources = row.subresources.iter().map(|sub| (format!("{name}/{}", sub.name), sub.verbs));
    let all: Vec<_> = std::iter::once((name.clone(), row.verbs)).chain(subresources).collect();
    all.into_iter().map(move |(name, verbs)| ((group.clone(), name), verbs.iter().copied().collect()))
}

fn list(verbs: impl Iterator<Item = &'static str>) -> String {
    verbs.collect::<Vec<_>>().join(", ")
}

fn page() -> String {
    let mut ours: BTreeMap<(String, String), Verbs> = built_in().flat_map(|row| served(row)).collect();
    let mut out = HEAD.to_owned();
    let mut groups = String::new();
    let (mut count, mut whole) = (0, 0);
    for (group, resources) in kubernetes() {
        let _ = writeln!(groups, "## {group}\n\n| resource | there | missing |\n|---|---|---|");
        for (name, verbs) in resources {
            let there = ours.remove(&(group.to_owned(), name.to_owned())).unwrap_or_default();
            let (has, lacks) =
                (list(verbs.intersection(&there).copied()), list(verbs.difference(&there).copied()));
            count += 1;
            whole += usize::from(lacks.is_empty());
            let _ = writeln!(groups, "| {name} | {has} | {lacks} |");
        }
        groups.push('\n');
    }
    let _ =
        writeln!(out, "Of {count} resources and subresources, {whole} are there with all of their verbs.\n");
    out.push_str(&groups);
    out.push_str("## Beyond that\n\n| resource | verbs |\n|---|---|\n");
    for ((group, name), verbs) in ours {
        let _ = writeln!(out, "| {group} {name} | {} |", list(verbs.into_iter()));
    }
    out
}

#[test]
fn the_page_of_the_api_is_current() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/api-support.md");
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&file, page()).unwrap();
    }
    let written = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        written == page(),
        "docs/reference/api-support.md is out of date: write it with `cargo xtask api-support`"
    );
}

#[test]
fn kubernetes_has_as_many_resources_as_it_says() {
    let groups = kubernetes();
    let (subresources, resources): (Vec<&str>, Vec<&str>) =
        groups.iter().flat_map(|(_, all)| all).map(|(name, _)| *name).partition(|name| name.contains('/'));
    assert_eq!((groups.len(), resources.len(), subresources.len()), (22, 68, 45));
}

/// The last part of `docs/reference/compatibility.md` is the list of intended differences, without its comments and patterns.
#[test]
fn the_page_of_differences_is_current() {
    const MARK: &str = "<!-- Generated from tests/acceptance/tests/differential/intended.txt by `cargo xtask api-support`. -->\n";
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let file = root.join("docs/reference/compatibility.md");
    let written = std::fs::read_to_string(&file).unwrap();
    let mut page = format!("{}{MARK}", written.split_once(MARK).expect("the mark is missing").0);
    for line in std::fs::read_to_string(root.join("tests/acceptance/tests/differential/intended.txt"))
        .unwrap()
        .lines()
    {
        if line.starts_with("## ") {
            let _ = writeln!(page, "\n#{line}\n");
        } else if line.starts_with("- ") {
            let _ = writeln!(page, "{line}");
        }
    }
    if std::env::var_os(WRITE).is_some() {
        return std::fs::write(&file, page).unwrap();
    }
    assert!(
        written == page,
        "docs/reference/compatibility.md is out of date: write it with `cargo xtask api-support`"
    );
}
