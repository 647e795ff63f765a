//! Generates `docs/reference/cli.md` from the command line definition, and checks that the file is up to date.

use super::tests::{all_commands, arguments, default_value, examples_of};
use clap::{Arg, Command};
use std::fmt::{self, Write};
use std::path::Path;

/// Makes the test write the page instead of comparing it. The other generated references use the same variable.
const WRITE: &str = "ORLOP_WRITE_API_SUPPORT";

const INTRODUCTION: &str = "\
# Command line reference

This page is generated from the definitions in `host/app`; `orlop COMMAND --help` shows the same text.

A `DURATION` uses Go's syntax, such as `90s` or `1h30m`, and a `QUANTITY` uses Kubernetes' syntax, such as `10Mi`.
`DATA_DIR` is the value of `--data-dir`.

## Choosing a cluster

A command that calls the API uses the first of these that is set. If that does not work, it fails.

1. `--kubeconfig`.
2. `--data-dir`: the `admin.kubeconfig` of the master or the development cluster in that directory.
3. The files in `$KUBECONFIG`, merged as in kubectl.
4. The master on this host, in `$ORLOP_DATA_DIR` or the configured data directory. `plugin` and `attach` skip it, and so does `--context`.
5. `~/.kube/config`, or else the pod's ServiceAccount.

On a master, a command that makes a change or a backup asks for a flag if `$KUBECONFIG` names another cluster.
A development cluster that is current in `~/.kube/config` counts like one in `$KUBECONFIG`. If `$KUBECONFIG` starts with its own `admin.kubeconfig`, its directory replaces the configured one.
Commands without `--kubeconfig`, such as `reset` and `store snapshot`, act on a data directory of this host.

Client certificates, tokens, token files, `exec` plugins and `proxy-url` work as in kubectl.
So do `HTTPS_PROXY` and `NO_PROXY`, except that the kubeconfig of a data directory (2 and 4) never uses that proxy.";

/// Escapes the text of a table cell outside its code spans.
fn cell(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(i, part)| match i % 2 {
        0 => part.replace('*', "\\*").replace('<', "&lt;").replace('$', "\\$"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

fn link(name: &str) -> String {
    format!("[`{name}`](#{})", name.replace(' ', "-"))
}

fn row(page: &mut String, arg: &Arg) -> fmt::Result {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    // A default that is not a plain value is described at the end of the help text.
    let (help, mut default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, default.trim_end_matches(']').to_owned()),
        None => (help.as_str(), String::new()),
    };
    if let Some(value) =
        default_value(arg).filter(|value| !value.is_empty() && !arg.is_hide_default_value_set())
    {
        default = format!("`{value}`");
    }
    let mut description = format!("{help}.");
    if arg.is_required_set() && !arg.is_positional() {
        description += " Required.";
    }
    let values = if arg.get_action().takes_values() { arg.get_possible_values() } else { Vec::new() };
    let values: Vec<_> = values
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(|value| {
            format!(
                "`{}`{}",
                value.get_name(),
                value.get_help().map(|it| format!(" ({it})")).unwrap_or_default()
            )
        })
        .collect();
    if !values.is_empty() {
        write!(description, " Values: {}.", values.join(", "))?;
    }
    for alias in arg.get_visible_aliases().into_iter().flatten() {
        write!(description, " Alias: `--{alias}`.")?;
    }
    if let Some(variable) = arg.get_env() {
        write!(description, " Environment: `{}`.", variable.display())?;
    }
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    writeln!(page, "| {} | {} | {} |", cell(&format!("{short}`{arg}`")), cell(&description), cell(&default))
}

fn section(page: &mut String, name: &str, command: &Command) -> fmt::Result {
    let level = if name.split(' ').count() > 2 { "###" } else { "##" };
    writeln!(page, "\n{level} {name}")?;
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let note = after.split("Examples:").next().unwrap_or_default();
    for paragraph in about.split("\n\n").chain([note]).map(str::trim).filter(|it| !it.is_empty()) {
        writeln!(page, "\n{}.", paragraph.trim_end_matches('.').replace(". ", ".\n"))?;
    }
    for alias in command.get_visible_aliases() {
        writeln!(page, "\nAlias: `{alias}`.")?;
    }
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    writeln!(page, "\n```text\n{}\n```", usage.join("\n"))?;
    if command.has_subcommands() {
        writeln!(page, "\n| Command | Description |\n|---|---|")?;
    }
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
        let about = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
        writeln!(page, "| {} | {}. |", link(&format!("{name} {}", subcommand.get_name())), cell(&about))?;
    }
    let mut args: Vec<_> = arguments(command).collect();
    args.sort_by_key(|arg| !arg.is_positional());
    for group in args.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        if let Some(heading) = group[0].get_help_heading() {
            writeln!(page, "\n**{heading}**")?;
        }
        writeln!(page, "\n| Argument | Description | Default |\n|---|---|---|")?;
        group.iter().try_for_each(|arg| row(page, arg))?;
    }
    match examples_of(name) {
        Some(examples) => writeln!(page, "\nExamples:\n\n```sh\n{examples}\n```"),
        None => Ok(()),
    }
}

#[test]
fn the_cli_reference_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    for (name, command) in all_commands().iter().filter(|(_, command)| !command.is_hide_set()) {
        section(&mut page, name, command).unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/cli.md");
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(
        is_current,
        "docs/reference/cli.md is out of date; run `{WRITE}=1 cargo test -p orlop cli_reference`"
    );
}
