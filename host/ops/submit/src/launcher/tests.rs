//! Runs parts of the launcher in this host's shells.

use std::process::Command;

fn run(shell: &str, script: &str) -> String {
    let output = Command::new(shell).args(["-c", script, "/dev/null"]).env("TZ", "UTC").output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn only_a_failed_cd_that_the_script_ignores_stops_the_job() {
    for (shell, setup) in [("bash", include_str!("bashrc.sh")), ("sh", include_str!("shrc.sh"))] {
        let setup = setup.replace("/orlop/job/commands", "echo");
        for (script, is_stopped) in [
            ("cd /missing; true", true),
            ("true && cd /missing; true", true),
            ("f() { cd /missing; true; }; f | cat", true),
            ("echo $(cd /missing; pwd)", true),
            ("cd $UNSET || true", true),
            ("cd /missing || cd /", false),
            ("cd /missing && true; true", false),
            ("set -e; if ! cd /missing; then true; fi", false),
            ("echo $(cd /missing && pwd)", false),
        ] {
            let output = run(shell, &format!("{setup}\n{script}"));
            assert_eq!(output.contains("check_directory"), is_stopped, "{shell}: {script}");
        }
    }
}

#[test]
fn lines_of_concurrent_writers_stay_whole() {
    let writers = r#"cd "$(mktemp -d)"
        for task in 0 1; do
            (buffer_lines task.$task "$task: "; seq -f 'row %g end' 20000; printf 'last\0\n') &
        done
        wait; await_lines task; rmdir "$PWD""#;
    let output = run("sh", &format!("{}\n{writers}", include_str!("../commands/lines.sh")));

    for label in ["0: ", "1: "] {
        let lines = output.lines().filter_map(|line| line.strip_prefix(label));
        let rows = (1..=20000).map(|row| format!("row {row} end"));
        assert!(lines.eq(rows.chain(["last\0".to_owned()])), "{label}");
    }
}

#[test]
fn a_script_can_test_the_status_of_cd_in_its_next_statement() {
    for (script, line, is_tested) in [
        ("cd a; if [ $? -ne 0 ]; then exit; fi", "1", true),
        ("true\ncd a\n\n# comment\nstatus=$?", "2", true),
        ("cd a\ntest $? = 0 || exit", "", true),
        ("cd a; rm b; status=$?", "1", false),
        ("cd a\nrm b\ncd c\nstatus=$?", "1", false),
    ] {
        let setup = format!("_script=$(mktemp) _line={line}; echo {} >$_script", super::quote(script));
        let check = "tests_status && echo tested; rm $_script";
        let output = run("sh", &format!("{}\n{setup}\n{check}", include_str!("../commands/directory.sh")));
        assert_eq!(output == "tested\n", is_tested, "{script}");
    }
}

#[test]
fn an_interactive_shell_has_the_functions_of_a_script() {
    let image = "export BASH_ENV=/dev/fd/5; exec 5<<<'module() { echo loaded $2; }; export -f module'";
    let command =
        "exec_inheriting() { shift 2; exec \"$@\"; }; set -- setsid -w bash --norc -ic 'module load gcc'";

    assert_eq!(run("bash", &format!("{image}\n{command}\n{}", include_str!("shell.sh"))), "loaded gcc\n");
}

#[test]
fn squeue_has_slurms_formats() {
    let job = r#"SLURM_JOB_ID=7 _job_start=1000
        date() { if [ $1 = +%s ]; then echo 1065; else command date "$@"; fi; }
        missing() { echo refused; exit; }"#;
    let queries = include_str!("../commands/queries.sh").replace("/orlop/time/end", "/dev/null");

    for (limit, arguments, expected) in [
        ("600", "-h -j 7 -o %L", "8:55\n"),
        ("5400", "-hj7 --format='%l|%.6M|%e'", "1:30:00|  1:05|1970-01-01T01:46:40\n"),
        ("183600", "--jobs=7 -O TimeLimit", "TIME_LIMIT          \n2-03:00:00          \n"),
        ("", "-h -j 7 -o '%L %e'", "UNLIMITED NONE\n"),
        ("600", "-h -j 8 -o %L", "refused\n"),
        ("600", "-h -j 7 -o %R", "refused\n"),
    ] {
        let output = run("sh", &format!("{job}\n{queries}\n_job_limit={limit}; squeue {arguments}"));
        assert_eq!(output, expected, "{arguments}");
    }
}
