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
            (buffer_lines task.$task; seq -f "$task: row %g end" 20000; printf "$task: last\0\n") &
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
fn in_bash_the_next_command_can_test_the_status_of_cd() {
    let setup = include_str!("bashrc.sh").replace("/orlop/job/commands", "echo");
    for (script, expected) in [
        ("cd /missing; if [ 0 -ne $? ]; then echo ran; fi; [[ $- != *T* ]] || echo traced", "ran"),
        ("f() { cd /missing; local status=$?; echo $status; }; f", "1"),
        ("(cd /missing); echo ran", "ran"),
        ("cd /missing; echo ran || echo code=$?", "check_directory"),
        ("cd /missing; (echo ran); cd /; [ $? = 0 ]", "check_directory"),
        ("cd /missing; echo ran | cat", "check_directory"),
        ("f() { cd /missing; }; f; echo ran", "check_directory"),
        ("trap 'echo ran' EXIT; cd /missing", "check_directory"),
    ] {
        let output = run("bash", &format!("{setup}\n{script}"));
        assert_eq!(output.split_whitespace().next(), Some(expected), "{script}");
        assert!(!output.contains("traced"), "{script}");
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
fn srun_obeys_or_refuses_its_options_and_variables() {
    let job = "_job_nodes=2 _job_gpu_type=t4 _job_step_gpus=4; abort() { echo refused; exit; }";
    let options = include_str!("../commands/options.sh");

    for (variables, arguments, expected) in [
        ("", "--gres=gpu:t4:2 -o none", "/2//dev/null\n"),
        ("", "--gres=gpu", "/1/\n"),
        ("SLURM_JOB_NUM_NODES=1 SLURM_STDOUTMODE=a", "", "1/0/a\n"),
        ("SLURM_JOB_NUM_NODES=1", "-N2", "2/0/\n"),
        ("", "--gres=gpu:a100:1", "refused\n"),
        ("SLURM_DISTRIBUTION=cyclic", "", "refused\n"),
    ] {
        let call =
            format!("{variables}\nread_options {arguments} true; echo $_nnodes/$_gpus_per_node/$_output");
        assert_eq!(run("sh", &format!("{job}\n{options}\n{call}")), expected, "{variables} {arguments}");
    }
}

#[test]
fn squeue_has_slurms_formats() {
    let job = r#"_job_id=7 _job_start=1000
        date() { if [ $1 = +%s ]; then echo 1065; else command date "$@"; fi; }
        unanswered() { echo refused; exit; }"#;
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
