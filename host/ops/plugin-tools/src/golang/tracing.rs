//! Tells the Go SDK, with build tags, what a project's source does that the SDK cannot observe at run time.
//!
//! It sees the calls of a pod's and a node's methods, but not uses of their fields or of Go's random numbers.

use std::path::Path;
use std::{fs, io};

/// Returns the tags of a Go project, separated by commas.
pub(crate) fn tags(project: &Path) -> Option<String> {
    let module = fs::read_to_string(project.join("go.mod")).ok()?;
    let mut sources = Vec::new();
    read_sources(project, &project.join("sdk"), &mut sources).ok()?;

    let any = |test: fn(&str) -> bool| sources.iter().any(|source| test(source));
    let tags = [
        (!any(mentions_map)).then_some("orlop_traced"),
        (!any(mentions_node_identity) && !has_dependencies(&module)).then_some("orlop_traced_nodes"),
        any(draws_random_numbers).then_some("orlop_random"),
    ];
    Some(Vec::from_iter(tags.into_iter().flatten()).join(",")).filter(|tags| !tags.is_empty())
}

fn read_sources(directory: &Path, sdk: &Path, sources: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();

        if name.starts_with(b".") || name.ends_with(b"_test.go") || path == sdk {
            continue;
        }
        if path.is_dir() {
            read_sources(&path, sdk, sources)?;
        } else if name.ends_with(b".go") {
            sources.push(fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

/// The source of another module is not checked, and it could receive a node.
fn has_dependencies(module: &str) -> bool {
    module.lines().any(|line| line.contains(" v") && !line.contains("orlop.dev/sdk "))
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Also true for some harmless text, such as a comment. That only costs speed.
fn mentions_field(source: &str, field: &str) -> bool {
    source.match_indices(field).any(|(at, _)| {
        let parent = source[..at].trim_end().strip_suffix('.');
        !source[at + field.len()..].starts_with(|next| is_word(next) || next == '(')
            && parent.is_some_and(|parent| parent.rsplit(|it| !is_word(it)).next() != Some("orlop"))
    })
}

fn uses_reflection(source: &str) -> bool {
    ["\"reflect\"", "\"unsafe\""].iter().any(|it| source.contains(it))
}

fn mentions_map(source: &str) -> bool {
    mentions_field(source, "Object") || uses_reflection(source)
}

/// The name and the set of labels differ between all nodes.
fn mentions_node_identity(source: &str) -> bool {
    mentions_field(source, "Name") || mentions_field(source, "Labels") || uses_reflection(source)
}

/// This fails the build of a rule, so it is false if in doubt. A generator with the author's own seed is deterministic.
fn draws_random_numbers(source: &str) -> bool {
    let code = || source.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code).trim());
    let import = |line: &'_ str| {
        let packages = ["\"math/rand\"", "\"math/rand/v2\"", "\"crypto/rand\""];
        let before = packages.iter().find_map(|package| line.strip_suffix(package))?;
        let alias = before.trim_start_matches("import").trim();
        Some(if alias.is_empty() { "rand" } else { alias }.to_owned())
    };

    code().filter_map(import).any(|package| {
        let is_shadowed = [":=", "*"].iter().any(|next| source.contains(&format!("{package} {next}")));
        !is_shadowed && code().any(|line| calls_global_generator(line, &package))
    })
}

fn calls_global_generator(line: &str, package: &str) -> bool {
    line.match_indices(&format!("{package}.")).any(|(at, prefix)| {
        let member = &line[at + prefix.len()..];
        !line[..at].ends_with(|previous| is_word(previous) || previous == '.')
            && (member.starts_with("Reader") || member.trim_start_matches(is_word).starts_with(['(', '[']))
            && !member.starts_with("New")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_field_and_reflection_reach_the_map() {
        for source in
            ["pod.Object[\"spec\"]", "range pods[0].\n\tObject {", "import \"reflect\"", "myorlop.Object"]
        {
            assert!(mentions_map(source), "{source}");
        }
        for source in ["pod.Label(\"a\")", "var o orlop.Object", "orlop.ToObject(x)", "list.Objects"] {
            assert!(!mentions_map(source), "{source}");
        }
    }

    #[test]
    fn nodes_are_traced_unless_a_field_or_a_dependency_can_tell_them_apart() {
        for source in ["node.Name == wanted", "node.Labels[key]", "import \"unsafe\""] {
            assert!(mentions_node_identity(source), "{source}");
        }
        for source in ["pod.Name()", "node.Label(key)", "orlop.Info{Name: \"a\"}", "pod.Namespace()"] {
            assert!(!mentions_node_identity(source), "{source}");
        }

        let module = "module example.com/a\nrequire orlop.dev/sdk v0.0.0\nreplace orlop.dev/sdk => ./sdk\n";
        assert!(!has_dependencies(module));
        assert!(has_dependencies(&format!("{module}require (\n\texample.com/b v1.0.0\n)")));
    }

    #[test]
    fn only_generators_without_a_seed_are_random() {
        for source in [
            "import \"math/rand\"\nreturn rand.Int63n(100), nil",
            "import (\n\tr \"math/rand/v2\"\n)\nx := r.N[int64](5)",
            "import \"crypto/rand\"\nrand.Read(bytes)",
        ] {
            assert!(draws_random_numbers(source), "{source}");
        }
        for source in [
            "import \"math/rand\"\nvar r *rand.Rand = rand.New(rand.NewSource(hash)) // Not rand.Int().",
            "import \"math/rand\"\nrand := rand.New(source)\nrand.Int()",
            "import \"math/rand\"\nbrand.Name()\ns.rand.Int()",
            "rand.Int()",
        ] {
            assert!(!draws_random_numbers(source), "{source}");
        }
    }
}
