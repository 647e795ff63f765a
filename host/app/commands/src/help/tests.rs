use super::*;
use std::collections::BTreeSet;

/// Returns every command with its full name, parents first.
pub(super) fn all_commands() -> Vec<(String, Command)> {
    fn visit(name: String, command: &Command, all: &mut Vec<(String, Command)>) {
        all.push((name.clone(), command.clone()));
        for subcommand in command.get_subcommands().filter(|it| it.get_name() != "help") {
            visit(format!("{name} {}", subcommand.get_name()), subcommand, all);
        }
    }
    let (mut root, mut all) = (command(), Vec::new());
    root.build();
    visit("orlop".to_owned(), &root, &mut all);
    all
}

/// Returns a command's arguments, without those that clap adds.
pub(super) fn arguments(command: &Command) -> impl Iterator<Item = &clap::Arg> {
    command.get_arguments().filter(|arg| !matches!(arg.get_long(), Some("help" | "version")))
}

pub(super) fn default_value(arg: &clap::Arg) -> Option<String> {
    let values: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    (arg.get_action().takes_values() && !values.is_empty()).then(|| values.join(","))
}

pub(super) fn examples_of(name: &str) -> Option<&'static str> {
    examples::of(name.trim_start_matches("orlop").trim_start())
}

#[test]
fn the_command_line_of_the_previous_release_still_works() {
    let mut current = BTreeSet::new();
    for (name, command) in all_commands() {
        current.extend(command.get_all_aliases().map(|alias| format!("{name} alias={alias}")));
        for arg in arguments(&command) {
            let key = match arg.get_long() {
                Some(long) => format!("{name} --{long}"),
                None => format!("{name} #{}", arg.get_index().unwrap()),
            };
            current.extend(arg.get_short().map(|short| format!("{key} short={short}")));
            current.extend(arg.get_env().map(|variable| format!("{key} env={}", variable.display())));
            current.extend(default_value(arg).map(|value| format!("{key} default={value}")));
            current.extend(
                arg.get_all_aliases().into_iter().flatten().map(|alias| format!("{key} alias={alias}")),
            );
            current.extend(
                arg.get_possible_values().iter().map(|value| format!("{key} value={}", value.get_name())),
            );
            current.insert(key);
        }
        current.insert(name);
    }
    let previous = include_str!("../../testdata/cli-0.4.0.txt").lines().filter(|line| !line.starts_with('#'));
    let missing: Vec<_> = previous.filter(|line| !current.contains(*line)).collect();
    assert!(missing.is_empty(), "scripts and service units depend on these: {missing:#?}");
}

#[test]
fn every_command_and_argument_has_help() {
    let mut missing = Vec::new();
    for (name, command) in all_commands() {
        missing.extend(command.get_about().is_none().then(|| name.clone()));
        missing.extend(
            arguments(&command).filter(|arg| arg.get_help().is_none()).map(|arg| format!("{name} {arg}")),
        );
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// The commands that print neither objects nor a report: they make a change, run until they are stopped, or stream
/// text. The `--output` of `kubeconfig` and `login` is a file or a format.
const WITHOUT_FORMATS: &str = "server, agent, dev, attach run, attach observe, attach uninstall, supervisor user add, \
    supervisor user remove, kubeconfig, login, dashboard, queue hold, queue release, queue extend, queue cancel, \
    queue submit, queue shell, queue add-user, cluster apply, cluster down, upgrade, token create, token delete, \
    master remove, master lead, certs renew, certs rotate, certs retire, certs revoke, backup create, backup restore, \
    backup restore-volumes, store snapshot save, store snapshot restore, store recover, store env, store credentials, \
    store encryption rewrite, store migrate, image import, image pull, image remove, volume accept, volume discard, volume move, stop, \
    plugin new, plugin types, plugin upgrade, plugin build, plugin finalizers, plugin interpreters upload, plugin catalog copy, \
    plugin record, plugin enable, plugin disable, plugin grant, \
    plugin revoke, plugin push, plugin delete, plugin promote, plugin rollback, plugin logs, rejoin, reset, completion";

#[test]
fn every_command_follows_the_conventions_of_kubectl() {
    let help = command().render_help().to_string();
    for (name, command) in all_commands().iter().skip(1).filter(|(_, command)| !command.is_hide_set()) {
        let name = name.trim_start_matches("orlop ");
        let flag = |long: &str| arguments(command).find(|arg| arg.get_long() == Some(long));

        let is_listed = name.contains(' ') || help.contains(&format!("\n  {name} "));
        assert!(is_listed, "add `{name}` to COMMAND_GROUPS");
        assert_eq!(flag("kubeconfig").is_some(), flag("context").is_some(), "`{name}` must use ClusterFlags");
        assert!(flag("namespace").is_none_or(|arg| arg.get_short() == Some('n')), "`{name}` must take -n");
        assert!(flag("output").is_none_or(|arg| arg.get_short() == Some('o')), "`{name}` must take -o");

        let formats = flag("output").map(clap::Arg::get_possible_values).unwrap_or_default();
        let has_formats = ["json", "yaml"].iter().all(|name| formats.iter().any(|it| it.get_name() == *name));
        let is_exempt = command.has_subcommands() || WITHOUT_FORMATS.split(", ").any(|it| it == name);
        assert!(has_formats || is_exempt, "`{name}` must take -o json and -o yaml");
    }
}

#[test]
fn a_format_has_only_its_documented_name() {
    for (line, documented, other) in [
        ("queue list", "text", "table"),
        ("queue usage", "text", "table"),
        ("plugin list", "table", "text"),
        ("simulate a.yaml", "table", "text"),
    ] {
        let parse = |format| command().try_get_matches_from(format!("orlop {line} -o {format}").split(' '));
        assert!(parse(documented).is_ok() && parse(other).is_err(), "{line}");
    }
}

#[test]
fn a_format_is_not_taken_for_a_file() {
    for line in ["queue add-user alice", "plugin record quota", "store credentials app --read=/app"] {
        let parse = |output| command().try_get_matches_from(format!("orlop {line} -o {output}").split(' '));
        assert!(
            parse("yaml").is_err() && parse("jsonpath={.a}").is_err() && parse("./yaml").is_ok(),
            "{line}"
        );
    }
}

#[test]
fn every_flag_of_a_node_is_under_a_heading() {
    for (name, command) in
        all_commands().iter().filter(|(name, _)| matches!(&**name, "orlop server" | "orlop agent"))
    {
        for arg in arguments(command) {
            assert!(arg.get_help_heading().is_some(), "add `{name} {arg}` to NODE_HEADINGS");
        }
    }
}

#[test]
fn every_leaf_command_has_an_example_that_parses() {
    for (name, definition) in all_commands().iter().filter(|(_, command)| !command.is_hide_set()) {
        let Some(examples) = examples_of(name) else {
            assert!(definition.has_subcommands(), "add `{name}` to examples.txt");
            continue;
        };
        assert!(definition.get_after_help().unwrap().to_string().contains("Examples:\n  "), "{name}");
        let calls = examples.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
            // Drop what belongs to the shell: `sudo`, a command substitution or a redirection.
            line.get(line.find("orlop ")?..)?.split(['>', ')']).next()
        });
        let calls: Vec<_> = calls.collect();
        assert!(!calls.is_empty() && calls.iter().all(|call| call.starts_with(name)), "{name}: {calls:?}");
        for call in calls {
            let line = call.split_whitespace().map(Into::into).collect();
            let line = crate::queue::separate_arguments(&command(), line);
            let matches = line.and_then(|line| command().try_get_matches_from(line));
            let args = matches.and_then(|matches| Args::from_arg_matches(&matches));
            assert!(args.is_ok(), "{call}: {}", args.unwrap_err());
        }
    }
}

#[test]
fn remote_paths_are_not_taken_for_local_ones() {
    let is_accepted = |line: &str| command().try_get_matches_from(format!("orlop {line}").split(' ')).is_ok();

    for line in [
        "server --backup-to=nas:/backups",
        "server --backup-to=s3:/bucket",
        r"server --backup-to=\\nas\backups",
        "server --audit-log-path=syslog://logs",
        "server --data-dir=~/orlop",
        "agent --local-path-dir=root@nas:volumes",
        "agent --manifests=https://example.com/pods",
        "supervisor --backup-to=nas:backups",
        "backup create nas:/backups",
    ] {
        assert!(!is_accepted(line), "{line}");
    }
    for line in [
        "server --backup-to=s3://bucket --audit-log-path=- --resolv-conf= --data-dir=data",
        "server --backup-to=./nas:/backups --data-dir=/srv/a:b",
    ] {
        assert!(is_accepted(line), "{line}");
    }
}
