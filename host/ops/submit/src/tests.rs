//! From a script and flags to the Job. The launcher runs in the scenario of `docs/batch/slurm.md`.

use crate::{BatchOptions, Context, Error, JobOptions, Plan, Sbatch, Script, environment, launcher};
use clap::{Args, FromArgMatches};
use orlop_responses::queues::QueueNode;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

fn context() -> Context {
    let queues = json!({
        "all": {
            "defaultImage": "base",
            "maxTimeLimit": "7d",
            "retention": "1h",
            "gpuTypes": {"a100": {"nodeSelector": {"gpu": "old"}}, "t4": {"nodeSelector": {"gpu": "t4"}}},
            "features": {"ib": {"nodeSelector": {"network": "ib"}}},
        },
        "lab": {
            "parent": "all",
            "namespaces": ["ann"],
            "gpuTypes": {"a100": {"nodeSelector": {"gpu": "a100"}}, "h100": {"deviceClass": "hopper"}},
        },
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
        ("--gres=gpu:3 --gres=gpu:a100", "", json!({"cpu": "1", "nvidia.com/gpu": "1"})),
        ("--gpus=h100:2", "", json!({"cpu": "1", "deviceclass.resource.kubernetes.io/hopper": "2"})),
        ("-G2 --gpus-per-task=1", "", json!({"cpu": "2", "nvidia.com/gpu": "2"})),
        ("-G4 --gres=gpu:2", "", json!({"cpu": "1", "nvidia.com/gpu": "2"})),
        ("-n2 --ntasks-per-node=4", "", json!({"cpu": "4"})),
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
fn a_line_that_slurm_takes_for_a_comment_is_named() {
    let script = "\u{feff}#!/bin/sh\r\n#SBATCH -A me -c 2 --requeue # it's\r\n##SBATCH -c 3\r\n\
                  echo srun\r\n#SBATCH -c 4\r\n  sbatch a\r\n";
    let plan = plan_in(context(), script, "").unwrap();

    assert!(
        matches!(&plan.notes[..], [note] if note.starts_with("line 5: #SBATCH -c 4:")),
        "{:?}",
        plan.notes
    );
    assert_eq!(plan.allocation.cpus_per_node, 2);
    assert!(!launcher::files(&plan)["slurm_script"].contains('\r'));
}

#[test]
fn an_option_works_as_under_slurm_or_is_refused() {
    for option in ["--time-min=5", "-m block:cyclic", "--qos=high --comment 'a b'", "--hint=nomultithread -s"]
    {
        assert_eq!(plan(option).unwrap().notes, [""; 0], "{option}");
    }

    let refused = "hetjob -- --begin=now+1hour --hold --input=a --tiem=1 --nice=5 --tmp=1T --licenses=a --spread-job \
                   --reservation=a --gpu-bind=single:1 --threads-per-core=2 --kill-on-invalid-dep=yes --exclusive=user \
                   --gres=tmp:1G --gres=gpu:1,mps:5 -C[ib|t4] -Cib*2";
    for option in refused.split_whitespace() {
        assert!(plan(option).unwrap_err().to_string().contains("not supported"), "{option}");
    }

    assert!(matches!(plan("-m cyclic"), Err(Error::Directive { .. })));
    assert!(matches!(plan("-p old"), Err(Error::UnusableQueue { .. })));
    assert!(plan_in(context(), "#SBATCH -p old", "-p lab").is_ok());
    assert!(matches!(plan("-c1\n#PBS -t 1-10"), Err(Error::Directive { line: 2, .. })));
    assert!(plan("--ignore-pbs\n#PBS -t 1-10").is_ok());
    assert!(plan_in(Context { home: None, ..context() }, "true", "-o a").is_err());
}

fn pod_spec(plan: &Plan) -> Value {
    plan.job()["spec"]["template"]["spec"].take()
}

/// Returns each term of the node affinity, as text.
fn node_terms(plan: &Plan) -> Vec<String> {
    let spec = pod_spec(plan);
    let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let term = |term: &Value| {
        let expressions = term["matchExpressions"].as_array().unwrap().iter();
        let text: Vec<_> =
            expressions.map(|it| format!("{} {} {}", it["key"], it["operator"], it["values"])).collect();
        text.join("; ").replace('"', "").replace("kubernetes.io/", "")
    };
    required["nodeSelectorTerms"].as_array().into_iter().flatten().map(term).collect()
}

#[test]
fn gpu_types_and_features_select_nodes() {
    for (directives, flags, labels) in [
        ("--gres=gpu:a100:1", "", json!({"gpu": "a100"})),
        ("--gres=gpu:a100:1", "--gpus 2", json!({"gpu": "a100"})),
        ("--gres=gpu:a100:1", "--gpus t4:2", json!({"gpu": "t4"})),
        ("-C t4&ib,rack=a", "", json!({"gpu": "t4", "network": "ib", "rack": "a"})),
        ("-G t4:1 -C a100|t4", "", json!({"gpu": "t4"})),
    ] {
        let plan = plan_in(context(), &format!("#SBATCH {directives}"), flags).unwrap();
        assert_eq!(pod_spec(&plan)["nodeSelector"], labels, "{directives} {flags}");
    }

    let either = node_terms(&plan("-C ib&(a100|t4)").unwrap());
    assert_eq!(either, ["gpu In [a100]; network In [ib]", "gpu In [t4]; network In [ib]"]);

    for directives in ["--gres=gpu:v100:1", "-C v100", "-C h100"] {
        assert!(matches!(plan(directives), Err(Error::UnknownName { .. })), "{directives}");
    }
    for directives in
        ["-C a100&t4", "-C ib&a100|t4", "-C ((ib))", "-G a100:1 --gres=gpu:t4:1", "-G a100:1 -C t4"]
    {
        assert!(plan(directives).is_err(), "{directives}");
    }
}

/// Three equal nodes, of which one has a pod without a queue, a large node with GPUs, and a cordoned one.
fn plan_on_nodes(directives: &str) -> Result<Plan, Error> {
    let amounts = |cpus: u64, gpus: u64| {
        [("cpu", cpus), ("memory", cpus << 30), ("nvidia.com/gpu", gpus)]
            .map(|(name, n)| (name.to_owned(), n))
            .into()
    };
    let node = |(name, cpus, free, gpus): (&str, u64, u64, u64)| QueueNode {
        name: name.to_owned(),
        hostname: name.to_owned(),
        is_selected: true,
        is_schedulable: name != "off",
        total: amounts(cpus, gpus),
        free: amounts(free, gpus),
    };
    let nodes = [("c1", 8, 8, 0), ("c2", 8, 8, 0), ("c3", 8, 2, 0), ("g1", 32, 31, 4), ("off", 4, 4, 0)];
    plan_in(
        Context { nodes: Some(nodes.map(node).into()), ..context() },
        &format!("#SBATCH {directives}"),
        "",
    )
}

#[test]
fn a_job_gets_or_avoids_the_nodes_that_it_names() {
    assert!(
        matches!(plan("-x c1 -C ib|t4"), Err(Error::NeedsNodes { selectors }) if selectors == ["network=ib", "gpu=t4"])
    );
    assert_eq!(node_terms(&plan_on_nodes("-x c[1-2],off").unwrap()), ["hostname NotIn [c1,c2,off]"]);

    let listed = plan_on_nodes("-w c[1,3]").unwrap();
    assert_eq!(node_terms(&listed), ["hostname In [c1,c3]"]);
    assert_eq!(listed.allocation.nodes, 2);

    assert!(matches!(plan_on_nodes("-x c4"), Err(Error::UnknownNode { .. })));
    assert!(matches!(plan_on_nodes("-w c1 -x c1"), Err(Error::UnsuitableNode { .. })));
    assert!(matches!(plan_on_nodes("-w c1 -N2"), Err(Error::Conflict(_))));
}

#[test]
fn an_exclusive_job_requests_whole_nodes_of_one_kind() {
    for (directives, limits, avoided) in [
        ("--exclusive", json!({"cpu": "8", "memory": "8192Mi"}), "g1,off"),
        ("--exclusive -N3 --mem=1G", json!({"cpu": "2", "memory": "1024Mi"}), "g1,off"),
        (
            "--exclusive -G1 --mem-per-cpu=10",
            json!({"cpu": "31", "memory": "310Mi", "nvidia.com/gpu": "4"}),
            "c1,c2,c3,off",
        ),
        ("--mem=0 -c9", json!({"cpu": "9", "memory": "31744Mi"}), "c1,c2,c3,off"),
    ] {
        let plan = plan_on_nodes(directives).unwrap();
        assert_eq!(container(&plan)["resources"]["limits"], limits, "{directives}");
        assert_eq!(node_terms(&plan), [format!("hostname NotIn [{avoided}]")], "{directives}");

        let keeps_others_off = pod_spec(&plan)["affinity"].to_string().contains("namespaceSelector");
        assert_eq!(keeps_others_off, directives.contains("--exclusive"), "{directives}");
    }
    assert!(matches!(plan_on_nodes("--exclusive -N4"), Err(Error::NoWholeNodes { count: 4 })));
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
        assert!(plan(option).unwrap().notes.is_empty(), "{option}");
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
        ("--time=1:2:3:4", "line 1: --time=1:2:3:4: --time: expected a time"),
        ("--time", "a value is required"),
        ("-t 8-0", "at most 7d"),
        ("--mem=1.5G", "whole number"),
        ("-a 0-4294967295", "at most 10000"),
        ("-a 5-1", "task IDs"),
        ("-a 1-5:0", "task IDs"),
        ("-a 1-5 -N 2", "one node"),
        ("-N 2 -G 3", "--gpus-per-node"),
        ("--gres=gpu:4 -n2 --gpus-per-task=1", "different numbers of GPUs"),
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
    assert!(launcher::files(&plan)["launcher"].contains("/slurm_script '$(A)$$'\n"));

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
fn a_script_runs_once_unless_it_has_a_launch_mode() {
    assert!(plan("-N2\ntorchrun b $NODE_RANK").unwrap().has_workers());
    assert!(!plan("-N2 --launch=per-node\nsrun b").unwrap().has_workers());
    assert!(plan_in(Context { home: None, ..context() }, "mpirun a", "-N2").is_err());
}

#[test]
fn the_words_of_a_script_do_not_change_its_pod() {
    let pod = |script| {
        let plan = plan_in(context(), script, "--array 1-5000 --launch once").unwrap();
        assert!(plan.notes.is_empty(), "{:?}", plan.notes);

        let mut pod = plan.job()["spec"]["template"].take();
        pod["metadata"]["annotations"]["submit.orlop.dev/script"].take();
        pod.to_string()
    };
    let plain = pod("true");
    assert_eq!(plain, pod("sbatch a\nsrun b; type module; module load c; cd /scratch $SLURM_SUBMIT_DIR"));

    // The cluster stores this for each task.
    assert!(plain.len() < 52 << 10, "{} bytes", plain.len());
}

#[test]
fn a_job_has_only_the_variables_that_slurm_sets_for_its_options() {
    let plain = environment::variables(&plan("").unwrap());
    let is_allowed =
        |name: &String| name.starts_with("SLURM_") || name.starts_with("ORLOP_") || name == "ENVIRONMENT";
    assert!(plain.keys().all(is_allowed), "{plain:?}");

    // These are the results of Slurm 22.05.
    for (directives, expected) in [
        ("-G2", "GPUS=2 GPUS_ON_NODE=2"),
        ("--gres=gpu:2 -A a", "GPUS_ON_NODE=2 JOB_ACCOUNT=a"),
        ("-c2 --mem=1G", "CPUS_ON_NODE=2 CPUS_PER_TASK=2 JOB_CPUS_PER_NODE=2 MEM_PER_NODE=1024"),
        ("-n2", "CPUS_ON_NODE=2 JOB_CPUS_PER_NODE=2 NPROCS=2 NTASKS=2 TASKS_PER_NODE=2"),
        ("-N2", "JOB_CPUS_PER_NODE=1(x2) JOB_NUM_NODES=2 NNODES=2 TASKS_PER_NODE=1(x2)"),
        (
            "-G a100:2 --cpus-per-gpu=2",
            "CPUS_ON_NODE=4 CPUS_PER_GPU=2 GPUS=a100:2 GPUS_ON_NODE=2 JOB_CPUS_PER_NODE=4 TASKS_PER_NODE=4",
        ),
        ("--export=NONE", "EXPORT_ENV=NONE"),
        ("-a 1,5,9", "ARRAY_JOB_ID=7 ARRAY_TASK_COUNT=3 ARRAY_TASK_MAX=9 ARRAY_TASK_MIN=1 ARRAY_TASK_STEP=1"),
    ] {
        let variables = environment::variables(&plan(directives).unwrap());
        let changed = variables.iter().filter(|(name, value)| plain.get(*name) != Some(value));
        let changed: Vec<_> =
            changed.map(|(name, value)| format!("{name}={value}").replace("SLURM_", "")).collect();
        assert_eq!(changed.join(" "), expected, "{directives}");
    }
}

#[test]
fn scontrol_shows_the_command_line_and_the_resources() {
    let script =
        Script::new("a.sh", b"#SBATCH --gres=gpu:a100:2 --mem=2G -c2").unwrap().with_path("/a.sh".into());
    let plan =
        Plan::batch(context(), BatchOptions::default(), script, vec!["-e".into(), "10".into()]).unwrap();

    let description = &launcher::files(&plan)["description"];
    for field in ["Command=/a.sh -e 10\n", "MinCPUsNode=2 MinMemoryNode=2G ", "TresPerNode=gres:gpu:a100:2\n"]
    {
        assert!(description.contains(field), "{description}");
    }
}

#[test]
fn only_copies_of_a_script_have_a_world_size() {
    for (launch, size) in [("once", None), ("per-node", Some("2")), ("per-task", Some("4"))] {
        let variables = environment::variables(&plan(&format!("-N2 -n4 --launch {launch}")).unwrap());
        assert_eq!(variables.get("WORLD_SIZE").map(String::as_str), size);
        assert_eq!(variables["PET_NNODES"], "2");
    }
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
fn sbatchs_variables_override_the_script_and_not_the_flags() {
    let plan = |variables: &[(&str, &str)], flags| {
        let variables = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        plan_in(Context { variables, ..context() }, "#SBATCH -a 1-9 -t 5", flags)
    };

    let variables =
        [("SBATCH_ARRAY_INX", "1-2"), ("SBATCH_TIMELIMIT", "6"), ("SBATCH_NO_REQUEUE", ""), ("SBATCH_X", "")];
    let annotations = plan(&variables, "-t 7").unwrap().job()["metadata"]["annotations"].take();
    let values = ["submit.orlop.dev/array", "orlop.dev/time-limit", "orlop.dev/requeues-left"];
    assert_eq!(values.map(|key| &annotations[key]), ["1-2", "7m", "0"]);

    assert!(matches!(plan(&[("SBATCH_RESERVATION", "a")], ""), Err(Error::Variable { .. })));
}

#[test]
fn sbatch_passes_everything_after_the_script_to_it() {
    let parse = |line: &str| Sbatch::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());

    let line = parse("-n2 --pars -A a -t 1 -t 2 a.sh --time 4 -- -e").unwrap();
    assert_eq!(line.script, ["a.sh", "--time", "4", "--", "-e"]);
    assert!(line.options.parsable && line.options.ntasks == Some(2));
    assert!(matches!(parse("--begin=now a.sh"), Err(Error::CommandLine(_))));
}
