use super::*;
use crate::span::{HOUR, MINUTE, SECOND};
use crate::workload::{End, GPU};
use std::io::Write;

const SWF: &str = include_str!("../../testdata/jobs.swf");
const SACCT: &str = include_str!("../../testdata/sacct.txt");
const PODS: &str = include_str!("../../testdata/pods.csv");
const NODES: &str = include_str!("../../testdata/nodes.csv");
const SCENARIO: &str = include_str!("../../../../../docs/examples/scenarios/gpu-lab.yaml");
const GIB: i64 = 1 << 30;

fn read(bytes: impl AsRef<[u8]>, nodes: Option<&str>) -> Result<Workload, InputError> {
    Ok(Input::parse(bytes.as_ref(), nodes.map(str::as_bytes), None)?.workload(0)?.into_owned())
}

fn error(text: &str, nodes: Option<&str>) -> String {
    read(text, nodes).unwrap_err().to_string()
}

/// The namespace, arrival, end and number of pods of a job, and the CPU, memory and GPUs of each pod.
type Summary = (String, u64, End, u32, [i64; 3]);

fn jobs(workload: &Workload) -> Vec<Summary> {
    let summary = |job: &crate::workload::Job| {
        let template = &workload.templates[job.template];
        let requests = ["cpu", "memory", GPU].map(|name| template.requests.get(name).copied().unwrap_or(0));
        (template.namespace.clone(), job.arrival, job.end, job.pods, requests)
    };
    workload.jobs.iter().map(summary).collect()
}

#[test]
fn swf_runs_on_one_pool_or_is_split_over_given_nodes() {
    let workload = read(SWF, None).unwrap();
    let expected = [
        ("user-1".to_owned(), 0, End::After(10 * MINUTE), 1, [8000, 0, 0]),
        ("user-2".to_owned(), MINUTE, End::After(5 * MINUTE), 1, [4000, 0, 0]),
        ("user-1".to_owned(), 2 * MINUTE, End::After(5 * SECOND), 1, [2000, 0, 0]),
    ];
    assert_eq!(jobs(&workload), expected);
    assert_eq!(nodes::largest(&workload.nodes, "cpu"), 8000);
    assert!(workload.notes[0].ends_with("is unknown: 1."));

    let split = read(SWF, Some("nodes: [{name: n, count: 2, resources: {cpu: 4}}]")).unwrap();
    assert_eq!(
        jobs(&split).iter().map(|job| (job.3, job.4[0])).collect::<Vec<_>>(),
        [(2, 4000), (1, 4000), (1, 2000)]
    );
}

#[test]
fn sacct_is_read_in_every_layout() {
    let expected = [
        ("vision".to_owned(), 0, End::After(26 * HOUR), 2, [8000, 32 * GIB, 2]),
        ("nlp-lab".to_owned(), 30 * MINUTE, End::After(10 * MINUTE), 1, [2000, 3 * GIB / 2, 0]),
    ];
    let rows = || SACCT.lines().map(|line| line.split('|').collect::<Vec<_>>());
    let quoted = |row: Vec<&str>| {
        row.iter().map(|cell| format!("\"{}\"", cell.replace('"', "\"\""))).collect::<Vec<_>>().join(",")
    };
    let mut fixed: Vec<String> =
        rows().map(|row| row.iter().fold(String::new(), |line, cell| format!("{line}{cell:>70} "))).collect();
    fixed.insert(1, format!("{} ", "-".repeat(70)).repeat(7));
    for text in [
        SACCT.to_owned(),
        SACCT.replace('\n', "|\n"),
        SACCT.replace("T09", " 09").replace("T10", " 10"),
        rows().map(quoted).collect::<Vec<_>>().join("\n"),
        fixed.join("\n"),
        format!(
            "$ sacct -a -P -o JobID,JobName,Account,Submit,Start,Elapsed,AllocTRES\n\n{SACCT}\n{}",
            SACCT.lines().next().unwrap()
        ),
    ] {
        assert_eq!(jobs(&read(&text, Some(NODES)).unwrap()), expected, "{text}");
    }
}

#[test]
fn sacct_values_can_contain_the_delimiter() {
    let expected = jobs(&read(SACCT, Some(NODES)).unwrap());
    let named = SACCT.replace("sweep", "a|b||c").replace("cancelled", "x|y").replace("|batch", "||batch");
    let constrained = named.replace('\n', "|a100|h100\n").replacen("a100|h100", "Constraints", 1);
    for text in [&named, &named.replace('\n', "|\n"), &constrained] {
        assert_eq!(jobs(&read(text, Some(NODES)).unwrap()), expected, "{text}");
    }

    let ambiguous = "JobName|Account|Comment|Submit|Elapsed|NCPUS\na|b|c|d|2026-03-01T09:00:00|01:00|1";
    assert!(
        error(ambiguous, Some(NODES))
            .starts_with("line 2: a value contains '|', and its column is ambiguous")
    );
}

#[test]
fn latin_1_is_refused() {
    let bytes = b"Account|Submit|Elapsed|NCPUS\nren\xe9|2026-03-01T09:00:00|01:00|1\n";
    assert!(read(bytes, Some(NODES)).unwrap_err().to_string().contains("iconv -f latin1"));
}

#[test]
fn sacct_names_stay_distinct_in_every_layout() {
    let names = ["rené", "renè", "rene", "Rene", "rene-2", "renue9", "éèêëàç", "rené"];
    let widths: [fn(&str) -> usize; 2] = [str::len, |name| name.chars().count()];
    let fixed =
        "     Account              Submit Elapsed NCPUS\n------------ ------------------- ------- -----\n";
    let layouts = [
        ("Account|Submit|Elapsed|NCPUS\n", "|2026-03-01T09:00:00|01:00|1\n"),
        (fixed, " 2026-03-01T09:00:00   01:00     1\n"),
    ];

    for (header, rest) in layouts {
        for used in [&widths[..1], &widths[1..], &widths] {
            let mut bytes = Vec::from(header);
            for (name, width) in names.iter().zip(used.iter().cycle()) {
                bytes.extend([vec![b' '; 12 - width(name)], name.as_bytes().into(), rest.into()].concat());
            }

            let workload = read(bytes, Some(NODES)).unwrap();
            let shown = |job: Summary| workload.display_names.get(&job.0).cloned().unwrap_or(job.0);
            assert_eq!(jobs(&workload).into_iter().map(shown).collect::<Vec<_>>(), names);
            assert_eq!(workload.templates.len(), names.len() - 1);
        }
    }
}

#[test]
fn the_load_factor_divides_submit_times_and_keeps_lifetimes() {
    let mut input = Input::parse(PODS.as_bytes(), Some(NODES.as_bytes()), None).unwrap();
    input.set_load_factor(1.25).unwrap();
    let times: Vec<_> = input.workload(0).unwrap().jobs.iter().map(|job| (job.arrival, job.end)).collect();
    assert_eq!(
        times,
        [
            (0, End::After(2 * HOUR)),
            (48 * SECOND, End::After(9 * MINUTE)),
            (72 * SECOND, End::At(77 * SECOND))
        ]
    );

    for factor in [0.0, -1.0, 125.0, f64::NAN, f64::INFINITY] {
        assert!(input.set_load_factor(factor).is_err(), "{factor}");
    }
}

#[test]
fn the_columns_of_older_slurm_releases_are_understood() {
    let text = "JobID|User|Submit|Eligible|Start|End|NCPUS|NNodes|ReqMem\n\
                1|ann|1772355600|1772355600|1772355600|1772359200|8|2|1Gc\n\
                2|bo|1772355600|1772355660|1772355700|1772355760|1K|4|2Gn\n";
    let expected = [
        ("ann".to_owned(), 0, End::After(HOUR), 2, [4000, 4 * GIB, 0]),
        ("bo".to_owned(), MINUTE, End::After(MINUTE), 4, [256_000, 2 * GIB, 0]),
    ];
    assert_eq!(jobs(&read(text, Some(NODES)).unwrap()), expected);
}

#[test]
fn alibaba_pods_keep_their_fractions_models_and_run_times() {
    let workload = read(PODS, Some(NODES)).unwrap();
    let expected = [
        ("ls".to_owned(), 0, End::After(2 * HOUR), 1, [4000, 8 * GIB, 1]),
        ("be".to_owned(), MINUTE, End::After(9 * MINUTE), 1, [2000, 4 * GIB, 0]),
        ("be".to_owned(), 90 * SECOND, End::At(95 * SECOND), 1, [1000, GIB, 0]),
    ];
    assert_eq!(jobs(&workload), expected);
    let shared = &workload.templates[workload.jobs[1].template];
    assert!(shared.gpu_fraction == 250 && shared.pod.contains(r#""values":["t4","p100"]"#));
    assert_eq!(workload.nodes[0].node.as_ref().unwrap().label("nvidia.com/gpu.product").unwrap(), "t4");
}

#[test]
fn encodings_line_endings_and_compression_do_not_matter() {
    for (text, nodes) in [(SWF, None), (SACCT, Some(NODES)), (PODS, Some(NODES)), (SCENARIO, None)] {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text.as_bytes()).unwrap();
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let forms = [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.replace('\n', "\r").into_bytes(),
            gzip.finish().unwrap(),
            zstd::bulk::compress(text.as_bytes(), 1).unwrap(),
        ];
        let expected = jobs(&read(text, nodes).unwrap());
        forms.iter().for_each(|form| assert_eq!(jobs(&read(form, nodes).unwrap()), expected));
    }
    let xz = include_bytes!("../../testdata/jobs.swf.xz");
    assert_eq!(jobs(&read(xz, None).unwrap()), jobs(&read(SWF, None).unwrap()));
    assert!(read(&xz[..xz.len() / 2], None).unwrap_err().to_string().starts_with("cannot decompress"));
}

#[test]
fn spreadsheets_separators_titles_and_empty_rows_are_tolerated() {
    let expected = jobs(&read(PODS, Some(NODES)).unwrap());
    for text in [
        PODS.replace(',', ";"),
        PODS.replace(',', "\t"),
        format!(
            "Pods of March,,,\n,,,\n{}\n,,,,,,,,,,\n",
            PODS.replace(",LS,", ", LS ,").replace("cpu_milli", "CPU milli")
        ),
        PODS.replace(",120\n", ",120.0\n").replace("4000", "4.0E+03"),
        format!("```\n{PODS}Total,7000,13312,2,1250,,,,,,\n```\n"),
    ] {
        assert_eq!(jobs(&read(&text, Some(NODES)).unwrap()), expected, "{text}");
    }
}

#[test]
fn errors_in_traces_name_the_line_and_the_cause() {
    for (text, expected) in [
        (SWF.replace(" 540 300", " 540 3oo"), "line 5: the run time is \"3oo\"; expected a number"),
        (SWF.replace(" 540 300", " 540"), "line 5: expected 18 numbers separated by spaces, and found 17"),
        (
            SWF.replace(" 540 300", " 540 1e99"),
            "line 5: the submit time, run time or number of processors is out of range",
        ),
        (
            SACCT.replace("2026-03-01T09:30:00", "01/03/2026 09:30"),
            "line 4: Submit is \"01/03/2026 09:30\"; expected a time",
        ),
        (SACCT.replace("00:10:00", "a|b"), "line 4: the row has 8 fields and the header has 7"),
        (SACCT.replace("\n103", "103"), "line 4: the row has 13 fields and the header has 7"),
        (
            SACCT.replace("mem=1.50G,node=1", "me+"),
            "line 4: AllocTRES is \"billing=2,cpu=2,me+\"; expected the whole value",
        ),
        (
            SACCT.replace("Elapsed", "State"),
            "line 1: the header has no column Elapsed or ElapsedRaw; export with",
        ),
        (
            PODS.replace("\npod-1,2000", "\n\n\npod-1,2.000"),
            "line 5: cpu_milli is \"2.000\"; expected a whole number",
        ),
        (PODS.replace("1,250", "2,250"), "line 3: gpu_milli is \"250\"; expected"),
        (PODS.replace("60,660", "60,30"), "line 3: deletion_time is \"30\"; expected a time after"),
        (NODES.to_owned(), "line 1: the header has no column name; a pod list has"),
        (String::new(), "the file is empty"),
        ("hello".to_owned(), "the format is not recognised"),
    ] {
        let message = error(&text, Some(NODES));
        assert!(message.starts_with(expected), "{message}");
    }
    assert!(error(SACCT, None).contains("set --nodes"));
    assert!(error(&SWF.replace("MaxProcs", "Note"), None).contains("MaxProcs: N"));
}

#[test]
fn errors_in_scenarios_name_the_line_or_the_workload() {
    for (old, new, expected) in [
        ("runTime: {median: 1h", "runtime: {median: 1h", "line 12: unknown field `runtime`"),
        ("mean: 6m", "mean: 6", "line 11: \"6\" is not a duration"),
        ("p95: 5h", "p95: 5m", "line 12: expected a duration, or"),
        ("memory: 8Gi", "memory: 8GB", "line 13: \"8GB\" is not a quantity"),
        ("nvidia.com/gpu: 8", "gpu: 8", "line 6: \"gpu\" is not a resource"),
        ("namespace: vision", "namespace: Vision", "line 16: \"Vision\": "),
        ("namespace: vision", "spec: {nodeSelecter: {}}", "nodeSelecter"),
        ("[0.25, 0.5]", "1.5", "workload \"notebook\": `gpuFraction` must be from"),
        ("[1, 2, 4, 8]", "0.5", "workload \"training\": devices are requested in whole numbers"),
        ("duration: 7d", "", "workload \"notebook\": set `count`"),
        ("count: 6", "count: 600000", "more than 100000 nodes"),
        ("namespace: vision", "count: 99999999999", "more than 20000000 pods"),
    ] {
        let message = error(&SCENARIO.replace(old, new), None);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn generated_workloads_follow_their_distributions_and_the_seed() {
    let text = SCENARIO.replace("duration: 7d", "duration: 70d");
    let input = Input::parse(text.as_bytes(), None, None).unwrap();
    let of_seed = |seed| jobs(&input.workload(seed).unwrap());
    assert!(of_seed(1) == of_seed(1) && of_seed(1) != of_seed(2));
    let run_time = |job: &Summary| if let End::After(time) = job.2 { time } else { panic!("{job:?}") };
    let mut notebooks: Vec<u64> = of_seed(1).iter().filter(|job| job.0 == "teaching").map(run_time).collect();
    notebooks.sort_unstable();
    let is_near = |value: u64, expected: u64| value.abs_diff(expected) < expected / 20;
    assert!(is_near(notebooks.len() as u64, 70 * 240));
    assert!(
        is_near(notebooks[notebooks.len() / 2], HOUR)
            && is_near(notebooks[notebooks.len() * 95 / 100], 5 * HOUR)
    );

    // Another workload's changes leave these jobs as they are.
    let notebooks = |text: &str| {
        jobs(&read(text, None).unwrap()).into_iter().filter(|job| job.0 == "teaching").collect::<Vec<_>>()
    };
    assert_eq!(notebooks(SCENARIO), notebooks(&SCENARIO.replace("mean: 50m", "mean: 20m")));
}

#[test]
fn a_fill_experiment_repeats_jobs_up_to_the_load() {
    let input = Input::parse(PODS.as_bytes(), Some(NODES.as_bytes()), Some(1.3)).unwrap();
    let workload = input.workload(0).unwrap();
    let size = |job: &crate::workload::Job| {
        let template = &workload.templates[job.template];
        template.requests.get(GPU).copied().unwrap_or(0) * 1000 + i64::from(template.gpu_fraction)
    };
    assert!((12_001..=13_000).contains(&workload.jobs.iter().map(size).sum::<i64>()));
    assert!(workload.drops_unschedulable && workload.jobs.iter().all(|job| job.end == End::Never));
}

#[test]
fn a_saved_history_of_format_1_opens() {
    let text = include_str!("../../testdata/format-1/history.json");
    let workload = read(text, None).unwrap();
    assert!(workload.jobs.iter().any(|job| matches!(job.end, End::After(_))) && !workload.nodes.is_empty());
    assert!(error(&text.replacen("\"format\":1", "\"format\":2", 1), None).contains("by a later release"));
}

/// Recorded from Kubernetes 1.34, with simulated nodes and with Jobs in the formats of Kueue and Volcano.
const RECORDING: &[u8] = include_bytes!("../../testdata/format-1/cluster.history");

#[test]
fn a_recording_of_format_1_has_the_queues_and_gangs_of_other_systems() {
    let workload = read(RECORDING, None).unwrap();
    let job = |prefix: &str| workload.jobs.iter().find(|job| job.name.starts_with(prefix)).unwrap();
    let recorded = |prefix: &str| job(prefix).recorded.clone().unwrap();

    for (prefix, queue, gang) in [
        ("kueue", Some("team-nlp"), Some(2)),
        ("mpi", Some("research"), Some(2)),
        ("large", Some("default"), None),
        ("web", None, None),
    ] {
        assert_eq!(job(prefix).submission.as_ref().map(|it| it.queue.as_str()), queue);
        assert_eq!(recorded(prefix).gang.map(|gang| gang.size), gang);
    }
    // Its pods were created after a minute.
    assert_eq!(job("kueue").arrival / SECOND, 18);
    assert!(recorded("dra").is_fixed && recorded("no-volume").is_fixed && recorded("low").was_preempted);
    assert!(workload.templates[job("db").template].pod.contains(crate::workload::ZONE_LABEL));
}

#[test]
fn removing_recorded_nodes_spares_the_control_plane_and_displaces_only_movable_pods() {
    let mut workload = read(RECORDING, None).unwrap();
    let variant =
        Variant { remove_nodes: vec![crate::NodeChange { count: 2, like: None }], ..Variant::default() };
    let nodes = variant.nodes(&workload.nodes).unwrap();

    let notes = variant.adapt(&mut workload, &nodes, &["default-scheduler".to_owned()].into());
    assert!(notes[0].ends_with("the pods of volcano."), "{notes:?}");
    assert!(notes[1].contains("gpu-2, gpu-3.") && notes[1].ends_with(": 2."), "{notes:?}");
}

/// The queue, user and time limit of each job.
fn submissions(workload: &Workload) -> Vec<(&str, &str, Option<u64>)> {
    let submissions = workload.jobs.iter().filter_map(|job| job.submission.as_deref());
    submissions.map(|it| (&*it.queue, &*it.user, it.time_limit.map(|limit| limit.0))).collect()
}

#[test]
fn traces_keep_their_accounts_users_and_time_limits_for_a_planner() {
    let swf = read(SWF, None).unwrap();
    assert_eq!(
        submissions(&swf)[..2],
        [("default", "user-1", Some(15 * MINUTE)), ("default", "user-2", Some(10 * MINUTE))]
    );
    assert!(swf.jobs.iter().all(|job| !job.is_queued));
    for (column, limit, none) in
        [("Timelimit", "1-02:00:00", "UNLIMITED"), ("TimelimitRaw", "1560", "Partition_Limit")]
    {
        let text = format!(
            "JobID|Account|User|Submit|Elapsed|NCPUS|{column}\n1|NLP_lab|ann|1772355600|10:00|1|{limit}\n\
             2|vision|bo|1772355600|10:00|1|{none}\n"
        );
        let workload = read(text, Some(NODES)).unwrap();
        assert_eq!(submissions(&workload), [("nlp-lab", "ann", Some(26 * HOUR)), ("vision", "bo", None)]);
    }
}

#[test]
fn the_queues_of_a_scenario_are_checked() {
    let scenario = include_str!("../../../../../docs/examples/scenarios/batch-queue.yaml");
    let workload = read(scenario, None).unwrap();
    assert!(submissions(&workload).contains(&("vision", "grace", Some(8 * HOUR))));
    for (right, wrong, words) in [
        ("queue: vision", "queue: visoin", "no queue \"visoin\"; did you mean `vision`?"),
        ("parent: research}", "parent: science}", "no queue \"science\""),
        ("weight: 2", "wieght: 2", "wieght"),
        ("weight: 2", "weight: 0", "at least 1"),
        ("limit: {nvidia.com/gpu: 16}", "limit: {nvidia.com/gpu: many}", "is not a quantity"),
        ("resource: nvidia.com/gpu", "resource: gpu", "gpu"),
        ("name: language,", "name: vision,", "are named \"vision\""),
        ("duration: 4h", "duration: 4h\n    repeat: {every: 1h, count: 2}", "at most `repeat.every`"),
        ("user: alan", "user: []", "must not be empty"),
    ] {
        let error = error(&scenario.replace(right, wrong), None);
        assert!(error.contains(words), "{wrong}: {error}");
    }
}
