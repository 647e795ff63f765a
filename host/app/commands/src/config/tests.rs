use super::*;
use crate::{Args, help};
use clap::FromArgMatches;
use orlop_roles::flags::{Component, ServerArgs};
use proptest::prelude::*;

/// A configuration file, and drop-ins by name.
fn files(main: &str, drop_ins: &[(&str, &str)]) -> (tempfile::TempDir, ConfigArgs) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.yaml");
    std::fs::write(&file, main).unwrap();
    std::fs::create_dir(directory.path().join("config.yaml.d")).unwrap();
    for (name, text) in drop_ins {
        std::fs::write(directory.path().join("config.yaml.d").join(name), text).unwrap();
    }
    (directory, ConfigArgs { config: Some(file) })
}

fn completed(config: &ConfigArgs, line: &str) -> Result<Vec<OsString>, ConfigError> {
    let line = format!("orlop {line} --config={}", config.file().display());
    complete(&mut help::command(), line.split(' ').map(OsString::from).collect())
}

fn data_dir(config: &ConfigArgs, line: &str) -> (PathBuf, ValueSource) {
    let line = format!("orlop {line} --config={}", config.file().display());
    let mut root = help::command();
    let line = complete(&mut root, line.split(' ').map(OsString::from).collect()).unwrap();

    let (_, mut matches) = root.try_get_matches_from(line).unwrap().remove_subcommand().unwrap();
    let source = matches.value_source("data_dir").unwrap();
    (matches.remove_one("data_dir").unwrap(), source)
}

fn server(config: &ConfigArgs, flags: &str) -> Box<ServerArgs> {
    let line = completed(config, format!("server {flags}").trim()).unwrap();
    match Args::from_arg_matches(&help::command().try_get_matches_from(line).unwrap()).unwrap().command {
        crate::Command::Server(args) => args,
        other => panic!("{other:?}"),
    }
}

#[test]
fn drop_ins_replace_or_append_and_flags_win() {
    let main = "\u{feff}# A comment\r\nnode-name: 007\r\nmax-events: 5\r\ntls-san: a.example\r\ndisable: [ingress]\r\ndedicated: true\r\n";
    let drop_ins = [
        ("20-b.yml", "tls-san+: [c.example]\nmax-events: 7"),
        ("10-a.yaml", "tls-san+:\n- B.example\nmax-events: 6\ndisable: proxy,dashboard"),
        ("30-empty.yaml", "# Nothing"),
        ("31-empty-list.yaml", "tls-san:\n  # - d.example"),
        ("40-old.yaml.bak", "not: read"),
        (".50-hidden.yaml", "not: read"),
    ];
    let (_directory, config) = files(main, &drop_ins);
    assert_eq!(parse(&config).unwrap().files.len(), 5);
    let args = server(&config, "");
    assert_eq!((args.node.node_name.as_deref(), args.max_events, args.dedicated), (Some("007"), 7, true));
    assert_eq!(args.tls_san, ["a.example", "b.example", "c.example"]);
    assert_eq!(args.node.disable, [Component::Proxy, Component::Dashboard]);
    let args = server(&config, "--max-events=100000 --tls-san d.example --dedicated");
    assert_eq!((args.max_events, args.tls_san), (100_000, vec!["d.example".to_owned()]));
}

#[test]
fn the_file_overrides_only_the_policies_of_the_service_unit() {
    let (_directory, config) = files("policies: /srv/policies", &[]);
    assert_eq!(server(&config, PACKAGED_POLICIES).policies.unwrap(), Path::new("/srv/policies"));
    assert_eq!(server(&config, "--policies=/mine").policies.unwrap(), Path::new("/mine"));
}

#[test]
fn other_commands_take_only_the_settings_that_locate_the_node() {
    let (_directory, config) = files("data-dir: /srv/orlop\nserver: https://192.0.2.1:6443", &[]);
    assert_eq!(data_dir(&config, "doctor"), ("/srv/orlop".into(), ValueSource::DefaultValue));
    assert_eq!(data_dir(&config, "doctor --data-dir=/mine"), ("/mine".into(), ValueSource::CommandLine));
}

#[test]
fn a_mistake_is_reported_with_its_position_and_a_remedy() {
    for (text, wanted) in [
        ("log: info\n\ntls_sans: a", ":3:1: unknown key `tls_sans`; did you mean `tls-san`?"),
        ("nodeName: a", ":1:1: unknown key `nodeName`; did you mean `node-name`?"),
        ("xyzzy: a", ":1:1: unknown key `xyzzy`; the keys are the flags of `orlop server`"),
        ("server: https://a:1", ":1:1: `server` is a setting of `orlop agent`, not of `orlop server`"),
        ("log: a\nlog: b", ":2:1: `log` is set twice"),
        ("log+: a", ":1:1: `log` is not a list"),
        ("log: info\nmax-events:   many", ":2:15: max-events: invalid value 'many': invalid digit"),
        (
            "disable:\n  - proxy\n  - ingres",
            ":3:5: disable[1]: invalid value 'ingres' [possible values: scheduler,",
        ),
        ("node-name: [a, b]", ":1:12: node-name: invalid type: sequence, expected a single value"),
        (
            "node-label: {a: b}",
            ":1:13: node-label: invalid type: map, expected a string, or a list of strings",
        ),
        (
            "tls-san: https://a.example",
            ":1:10: tls-san: invalid value 'https://a.example': expected a DNS name",
        ),
        ("insecure-registry: http://nas:5000", "without a scheme"),
        ("dry-run: true", "unknown key `dry-run`"),
        ("dedicated: maybe", ":1:12: dedicated: invalid type"),
        ("log: a\nnode-name: null", ":2:12: node-name: a value cannot be null"),
        ("log: info\n\tnode-name: a", ":2:1: "),
        ("log: a\n---\nlog: b", "more than one document"),
        ("token:secret", ":1:1: expected lines of the form `key: value`, with a space"),
        ("{token:secret}", "expected a colon and a space after `token`"),
    ] {
        let (_directory, config) = files("", &[("a.yaml", text)]);
        let error = completed(&config, "server").unwrap_err().to_string();
        assert!(error.contains("config.yaml.d/a.yaml:") && error.contains(wanted), "{text:?}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn files_that_no_role_can_read_are_rejected() {
    for (text, wanted) in [
        (
            "server: https://192.0.2.1:6443\nlisten: 0.0.0.0:1",
            ":2:1: `listen` is a setting of `orlop server`",
        ),
        (&"#".repeat(2 << 20), "larger than 1 MiB"),
    ] {
        let error = parse(&files(text, &[]).1).unwrap_err().to_string();
        assert!(error.contains(wanted), "{error}");
    }
    assert!(parse(&ConfigArgs { config: Some("/nonexistent.yaml".into()) }).is_err());
}

#[test]
fn settings_of_the_old_role_are_found_before_a_host_changes_its_role() {
    for (file, text, suits_master, suits_worker) in [
        ("/c.yaml", "server: https://192.0.2.1:6443", false, true),
        ("/c.yaml.d/a.yaml", "token: abc", false, true),
        ("/c.yaml.d/a.yaml", "dedicated: true", true, false),
        ("/c.yaml.d/a.yaml.old", "not: read", true, true),
        ("/plugins.yaml", "not: read", true, true),
    ] {
        let host = Configuration { main: "/c.yaml".into(), files: [(file.into(), text.into())].into() };
        assert_eq!(
            ROLES.map(|role| validate_remote(role, &host).is_ok()),
            [suits_master, suits_worker],
            "{text}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_text_gives_flags_or_an_error(
        texts in prop::collection::vec(r"(log|disable|tls-san\+?|dedicated|[-:,\[\]{}&*!|>'#\n\t a1]|: |\PC){0,24}", 16),
    ) {
        let root = help::command();
        for text in texts {
            let mut settings = Settings::new();
            let _ = document::merge(Path::new("a"), text.as_bytes(), &root, &ROLES, &mut settings);
            for (key, words) in settings {
let flag = format!("--{key}");
prop_assert!(words.iter().all(|word| word.starts_with(&flag)));
}
        }
    }
}
