//! From a script and flags to the Job. The launcher runs in the scenario of `docs/batch/slurm.md`.

use crate::{BatchOptions, Context, Error, JobOptions, Plan, Script, environment, launcher};
use clap::{Args, FromArgMatches};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

fn context() -> Context {
    let queues = json!({
        "all": {"defaultImage": "base", "maxTimeLimit": "7d", "retention": "1h"},
        "lab": {"parent": "all", "namespaces": ["ann"]},
        "open": {"parent": "all", "namespaces": ["*"]},
    });
    Context {
        id: 7,
        namespace: "ann".to_owned(),
        user: Some("ann".to_owned()),
        home: Some("/home/ann".into()),
        projects: vec!["/data/lab".into()],
        directory: "/home/ann/a".into(),
        queues: serde_json::from_value(queues).unwrap(),
        ..Context::default()
    }
}

fn plan_in(context: Context, script: &str, flags: &str) -> Result<Plan, Error> {
    let parser = BatchOptions::augment_args(clap::Command::new("submit").no_binary_name(true));
    let matches = parser.try_get_matches_from(flags.split_whitespace()).unwrap();
    let script = Script::new("Train_1.sh", script.as_bytes())?;
    Plan::batch(context, BatchOptions::from_arg_matches(&matches).unwrap(), script, vec!["$(A)$$".to_owned()])
}

fn plan(directives: &str) -> Result<Plan, Error> {
    plan_in(context(), &format!("#SBATCH {directives}"), "")
}

fn container(plan: &Plan) -> Value {
    plan.job()["spec"]["template"]["spec"]["containers"][0].take()
}

#[test]
fn times_have_slurms_units() {
    for (time, limit) in [
        ("90", "1h30m"),
        ("5:30", "5m30s"),
        ("36:00:00", "1d12h"),
        ("2-12", "2d12h"),
        ("0-1:30", "1h30m"),
        ("1-00:00:01", "86401000ms"),
        ("4h", "4h"),
        ("UNLIMITED", "7d"),
        ("0", "7d"),
    ] {
        let job = plan(&format!("-t {time}")).unwrap().job();
        assert_eq!(job["metadata"]["annotations"]["orlop.dev/time-limit"], limit, "{time}");
    }
}

#[test]
fn resources_are_converted_to_one_node() {
    for (directives, flags, limits) in [
        ("--mem 4000", "", json!({"cpu": "1", "memory": "4000Mi"})),
        ("-N2 -n5 -c2 --mem-per-cpu=1gb", "", json!({"cpu": "6", "memory": "6144Mi"})),
        ("-N 2-4 -G 4 --cpus-per-gpu 3", "", json!({"cpu": "6", "nvidia.com/gpu": "2"})),
        ("-n8 --ntasks-per-node=4 --gpus-per-task=1", "", json!({"cpu": "4", "nvidia.com/gpu": "4"})),
        ("--gres=gpu:a100:2,gpu --gres=tmp:1G", "", json!({"cpu": "1", "nvidia.com/gpu": "3"})),
        ("--gres=gpu=2", "", json!({"cpu": "1", "nvidia.com/gpu": "2"})),
        ("--gres=gpu:4 --mem=1T", "--gpus 0 --mem-per-cpu 1G", json!({"cpu": "1", "memory": "1024Mi"})),
    ] {
        let plan = plan_in(context(), &format!("#SBATCH {directives}\nsrun a"), flags).unwrap();
        assert_eq!(container(&plan)["resources"]["limits"], limits, "{directives}");
    }
}

#[test]
fn an_array_runs_each_task_once() {
    let plan = plan("--array=20,1-10:3,4%2").unwrap();
    assert!(launcher::files(&plan)["launcher"].contains("_array='1:3:4 20:1:1'"));

    let spec = &plan.job()["spec"];
    assert_eq!(["completions", "parallelism", "backoffLimitPerIndex"].map(|field| &spec[field]), [5, 2, 0]);
    assert_eq!(spec["ttlSecondsAfterFinished"], 3600);
}

#[test]
fn each_line_without_effect_is_named() {
    let script = "\u{feff}#!/bin/sh\r\n#SBATCH -A me -c 2 --requeue # it's\r\n##SBATCH -c 3\r\n#SBATCH -p old\r\n\
                  #SBATCH --gres gpu:v100:1\r\necho srun\r\n#SBATCH -c 4\r\n  sbatch a\r\n";
    let plan = plan_in(context(), script, "").unwrap();

    let expected = ["2: -A me:", "4: -p old:", "5: --gres gpu:v100:1:", "7: #SBATCH -c 4:"];
    assert_eq!(plan.warnings.len(), expected.len(), "{:?}", plan.warnings);
    for (warning, start) in plan.warnings.iter().zip(expected) {
        assert!(warning.starts_with(&format!("line {start}")), "{warning}");
    }
    assert_eq!(plan.allocation.cpus_per_node, 2);
    assert!(!launcher::files(&plan)["script"].contains('\r'));
}

#[test]
fn other_options_of_sbatch_are_ignored_only_if_they_do_not_change_results() {
    for option in
        ["--time-min=5", "--mem-bind=local", "--exclusive", "-xnode1", "--nice=-5", "-m block:block"]
    {
        assert_eq!(plan(option).unwrap().warnings.len(), 1, "{option}");
    }
    for option in
        ["-wnode1", "hetjob", "--", "--begin=now+1hour", "--hold", "-m cyclic", "--input=a", "--tiem=1"]
    {
        assert!(plan(option).unwrap_err().to_string().contains("not supported"), "{option}");
    }
}

#[test]
fn a_job_uses_only_shared_directories() {
    for option in
        ["-o /scratch/%u/a", "-e /tmp/a", "-o /home/anna/a", "-o ../../a", "-D /data", "-D ~/../bob"]
    {
        assert!(matches!(plan(option), Err(Error::NotShared { .. })), "{option}");
    }
    for option in
        ["-o /home/%u/a", "-o ../a", "-o ~/a", "-o %j", "-e /dev/null", "-D /data/lab/b -o /data/lab/%j"]
    {
        assert!(plan(option).unwrap().warnings.is_empty(), "{option}");
    }

    let elsewhere = || Context { directory: "/tmp".into(), ..context() };
    assert!(plan_in(elsewhere(), "true", "").is_err());
    assert_eq!(plan_in(elsewhere(), "true", "-D ~/b").unwrap().directory, Path::new("/home/ann/b"));
    assert!(Plan::shell(elsewhere(), JobOptions::default(), true).is_err());
    assert!(Plan::shell(elsewhere(), JobOptions::default(), false).is_ok());
}

#[test]
fn a_users_job_has_the_file_systems_that_its_queue_inherits() {
    let mut context =
        Context { mandatory_queue: Some("lab".to_owned()), directory: "/data/b".into(), ..context() };
    context.queues.get_mut("all").unwrap().file_systems = Some(vec!["/data".into(), "/home".into()]);
    assert!(context.shared_directories().eq(["/home/ann", "/data", "/home"].map(Path::new)));

    let job = plan_in(context.clone(), "true", "").unwrap().job().to_string();
    assert!(job.contains("orlop-fs-2f64617461") && !job.contains("orlop-project-"));
    assert_eq!(Context { home: None, ..context }.file_systems().count(), 0);
}

#[test]
fn a_flag_overrides_no_requeue() {
    for (flags, left) in [("", "0"), ("--requeue", "5"), ("--requeue --no-requeue", "0")] {
        let job = plan_in(context(), "#SBATCH --no-requeue", flags).unwrap().job();
        assert_eq!(job["metadata"]["annotations"]["orlop.dev/requeues-left"], left, "{flags}");
    }
}

#[test]
fn line_endings_are_converted_or_refused() {
    for text in ["#!/bin/sh\r#a\rb\r", "#!/bin/sh\r#a\rb\n", "#!/bin/sh\r\r\n#a\r\nb\n"] {
        assert_eq!(Script::new("a", text.as_bytes()).unwrap().text.trim(), "#!/bin/sh\n#a\nb", "{text:?}");
    }
    assert!(Script::new("a", b"tr -d '\r'").unwrap().text.contains('\r'));
    assert!(matches!(Script::new("a", b"#!/bin/sh\n#a\rb\n"), Err(Error::CarriageReturn { line: 2 })));
}

#[test]
fn blank_lines_can_precede_the_interpreter() {
    let script = Script::new("a", b"\n#!/usr/bin/env python3\nimport os\n").unwrap();
    assert_eq!(script.interpreter(), ["python3"]);
}

#[test]
fn a_shell_gets_the_warning_signal_only_if_it_has_a_trap_for_it() {
    for (shell, signal, expected) in [("bash", "USR1", true), ("sh", "USR1", true), ("bash", "EXIT", false)] {
        // The last command keeps the shell from replacing itself with its child.
        let script = format!(r#"trap : {signal}; sh -c "$0 handlers USR1 10" | grep -qx $$; exit $?"#);
        let output = Command::new(shell).args(["-c", &script, include_str!("launcher/signal.sh")]).output();
        assert_eq!(output.unwrap().status.success(), expected, "{shell} {signal}");
    }
}

#[test]
fn errors_say_what_is_wrong() {
    for (directives, message) in [
        ("--time=1:2:3:4", "line 1: --time=1:2:3:4: expected a time"),
        ("--time", "a value is required"),
        ("-t 8-0", "at most 7d"),
        ("--mem=1.5G", "whole number"),
        ("-a 0-4294967295", "at most 10000"),
        ("-a 5-1", "task IDs"),
        ("-a 1-5:0", "task IDs"),
        ("-a 1-5 -N 2", "one node"),
        ("-N 2 -G 3", "--gpus-per-node"),
        ("-d singleton", "afterok"),
        ("-o %é", "file name"),
        ("-J 'a", "not closed"),
        ("\n\0", "line 2 is not"),
    ] {
        let error = plan(directives).unwrap_err().to_string();
        assert!(error.contains(message), "{directives}: {error}");
    }
}

#[test]
fn the_most_specific_queue_is_chosen() {
    let queue = |context, flags| plan_in(context, "true", flags).map(|plan| plan.queue.name);
    assert_eq!(queue(context(), "").unwrap(), "lab");
    assert_eq!(queue(context(), "-p old,open").unwrap(), "open");

    let mandatory = Context { mandatory_queue: Some("all".to_owned()), ..context() };
    assert_eq!(queue(mandatory.clone(), "").unwrap(), "all");
    assert!(matches!(queue(mandatory, "-p lab"), Err(Error::UnusableQueue { .. })));

    let mut ambiguous = context();
    ambiguous.queues.insert("other".to_owned(), ambiguous.queues["lab"].clone());
    assert!(matches!(queue(ambiguous, ""), Err(Error::SeveralQueues { .. })));
}

#[test]
fn user_text_is_never_expanded() {
    let plan = plan(r#"--export A=$(B)$$ -o "it's $(echo a) %x-%3a-%%""#).unwrap();
    assert_eq!(plan.name, "train-1-7");
    assert_eq!(container(&plan)["env"][2], json!({"name": "A", "value": "$$(B)$$$$"}));
    assert!(launcher::files(&plan)["launcher"].contains("/script '$(A)$$'\n"));

    let print = format!(
        "SLURM_JOB_NAME='* $x' SLURM_ARRAY_TASK_ID=8; printf %s {}",
        plan.options.output.unwrap().word
    );
    assert_eq!(
        Command::new("sh").args(["-c", &print]).output().unwrap().stdout,
        b"it's $(echo a) * $x-008-%"
    );
}

#[test]
fn a_script_with_srun_or_mpirun_runs_once() {
    assert!(plan("-N2\nsrun torchrun b").unwrap().has_workers());
    assert!(plan("-N2\ncd a && /opt/bin/mpiexec b").unwrap().has_workers());
    assert!(!plan("-N2\n# mpirun b\ntorchrun b # not mpirun").unwrap().has_workers());
    assert!(plan_in(Context { home: None, ..context() }, "mpirun a", "-N2").is_err());
}

#[test]
fn several_nodes_without_srun_run_the_script_once() {
    for command in ["python a.py", "torchrun --standalone a.py"] {
        let plan = plan(&format!("-N2\n{command}")).unwrap();
        assert!(plan.has_workers());
        assert!(plan.warnings[0].contains("only on the first node"));
    }
}

#[test]
fn the_words_of_a_script_do_not_change_its_pod() {
    let pod = |script| {
        let plan = plan_in(context(), script, "--array 1-5000 --launch once").unwrap();
        assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);

        let mut pod = plan.job()["spec"]["template"].take();
        pod["metadata"]["annotations"]["submit.orlop.dev/script"].take();
        pod.to_string()
    };
    let plain = pod("true");
    assert_eq!(plain, pod("sbatch a\nsrun b; type module; module load c; cd /scratch $SLURM_SUBMIT_DIR"));

    // The cluster stores this for each task.
    assert!(plain.len() < 40 << 10, "{} bytes", plain.len());
}

#[test]
fn the_number_of_tasks_is_set_only_on_request() {
    assert!(!environment::variables(&plan("-G 2").unwrap()).contains_key("SLURM_NTASKS"));
    assert_eq!(environment::variables(&plan("-N2 -n4\nsrun a").unwrap())["SLURM_NTASKS_PER_NODE"], "2");
}

#[test]
fn the_lease_of_a_shell_is_not_its_time_limit() {
    let mut context = context();
    context.queues.get_mut("all").unwrap().max_time_limit = None;

    let job = Plan::shell(context, JobOptions::default(), false).unwrap().job();
    assert_eq!(job["metadata"]["annotations"]["orlop.dev/time-limit"], "8h");
    assert_eq!(job["spec"]["activeDeadlineSeconds"], 60);
}

#[test]
fn sbatchs_input_variables_cause_a_warning() {
    let variables = [("SBATCH_ARRAY_INX".to_owned(), "1-2".to_owned())].into();
    let plan = plan_in(Context { variables, ..context() }, "true", "").unwrap();
    assert_eq!(plan.warnings, ["SBATCH_ARRAY_INX: ignored; use flags or #SBATCH lines"]);
}

#[test]
fn a_comment_does_not_start_a_copy_on_each_node() {
    let plan = plan_in(context(), "# echo $SLURM_NODEID\ntrue", "-N2").unwrap();
    assert!(plan.has_workers());
}
