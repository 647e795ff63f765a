//! Limits for each user and on GPU types, and the minimum run time, with the built-in planner and one that ignores them.

use super::lab::{GPU, HOUR, Lab, MINUTE, Scripted, Spec, job};
use crate::scripted::object;
use orlop_batch::JobPhase;
use orlop_scheduler::batch::BatchKind;
use orlop_scheduler::planner::Role;
use orlop_sdk::planner::{Cluster, Plan, Question, Request, Response, Step};
use serde_json::{Value, json};

/// Installs a planner that takes the first possible one of `steps` for each waiting group, and knows no limits.
fn use_naive_planner(lab: &mut Lab, steps: fn(&Cluster, u64) -> Vec<Step>) {
    let mut cluster = Cluster::default();
    let planner = Scripted(move |request: &[u8]| {
        let request: Request = serde_json::from_slice(request).unwrap();
        let mut questions = Vec::new();
        if let Some(changes) = request.changes {
            cluster.apply(changes);
            let all = cluster.waiting.keys().flat_map(|id| steps(&cluster, *id));
            questions.extend(all.map(|step| Question { step, keep: true }));
        }

        let plan = questions.is_empty().then(Plan::default);
        Ok(serde_json::to_vec(&Response { questions, plan }).unwrap())
    });
    lab.engine.batch_mut().set_planner(Role::Active, Some(Box::new(planner)));
}

fn start(_: &Cluster, group: u64) -> Vec<Step> {
    vec![Step::Start { group, until: None }]
}

fn of(user: &str, spec: Spec) -> Spec {
    Spec { user: user.to_owned(), ..spec }
}

/// The nodes `n0` and `n1` have the type `a100`, and `n2` has another.
fn lab_with_types(mut spec: Value) -> Lab {
    let mut lab = Lab::new(3);
    spec["gpuTypes"] = json!({"a100": {"nodeSelector": {"rack": "r0"}}});
    lab.queue("main", spec);
    lab
}

fn submit_with(lab: &mut Lab, selector: &Value, name: &str, spec: Spec) {
    lab.submit(name, spec);
    let now = lab.instant();
    for name in lab.pods_of(name) {
        let pod = &mut lab.pods.get_mut(&name).unwrap().value;
        pod["spec"]["nodeSelector"] = selector.clone();
        lab.engine.pod("ns", &name, None, now);
        lab.engine.pod("ns", &name, Some(&object(pod)), now);
    }
}

fn submit_a100(lab: &mut Lab, name: &str, spec: Spec) {
    submit_with(lab, &json!({"rack": "r0"}), name, spec);
}

fn a100_in_use(lab: &Lab) -> i64 {
    let pods = lab.pods.values().filter(|pod| pod.bound.as_ref().is_some_and(|(node, _)| node != "n2"));
    pods.map(|pod| lab.jobs[&pod.job].spec.gpus).sum()
}

#[test]
fn a_user_limit_holds_with_any_planner() {
    for is_naive in [false, true] {
        let mut lab = Lab::new(2);
        lab.queue("lab", json!({"userLimit": {GPU: 4}}));
        lab.queue("main", json!({"parent": "lab"}));
        if is_naive {
            use_naive_planner(&mut lab, start);
        }

        for name in ["a", "b", "c"] {
            lab.submit(name, job(2, 1, HOUR));
        }
        lab.submit("huge", job(1, 5, HOUR));
        lab.submit("other", of("bob", job(1, 4, HOUR)));
        lab.pass(MINUTE);
        if !is_naive {
            let [waiting, huge] = ["c", "huge"].map(|name| lab.status(name).unwrap());
            assert_eq!((waiting.reason.as_str(), waiting.reserved), ("UserLimit", false));
            assert_eq!((huge.phase, huge.reason.as_str()), (JobPhase::Blocked, "CannotFit"));
        }

        lab.pass(3 * HOUR);
        assert_eq!(["a", "b", "c", "other"].map(|name| lab.starts(name)), [[0], [0], [3600], [0]]);
        assert!(lab.starts("huge").is_empty());
    }
}

#[test]
fn a_limit_on_a_type_counts_the_gpus_that_jobs_get() {
    for (field, is_naive) in [("limit", false), ("limit", true), ("userLimit", false), ("userLimit", true)] {
        let mut lab = lab_with_types(json!({field: {"gpu:a100": 3}}));
        if is_naive {
            use_naive_planner(&mut lab, start);
        }

        // Without the limit, its pods would spread over all nodes.
        lab.submit("untyped", job(10, 1, HOUR));
        lab.pass(MINUTE);
        assert_eq!((lab.starts("untyped"), a100_in_use(&lab)), (vec![0], 3));

        submit_a100(&mut lab, "typed", job(1, 1, HOUR));
        submit_with(&mut lab, &json!({"kubernetes.io/hostname": "n1"}), "pinned", job(1, 1, HOUR));
        lab.submit("any", job(1, 1, HOUR));
        lab.pass(MINUTE);
        assert_eq!(lab.nodes_of("any"), ["n2"]);

        lab.pass_checking(3 * HOUR, |lab| assert!(a100_in_use(lab) <= 3));
        assert_eq!(["typed", "pinned"].map(|name| lab.starts(name)), [[3600], [3600]], "{field}");
    }
}

#[test]
fn a_job_above_the_limit_of_its_type_is_blocked() {
    let mut lab = lab_with_types(json!({"limit": {"gpu:a100": 3}}));
    submit_a100(&mut lab, "typed", job(1, 4, HOUR));
    submit_with(&mut lab, &json!({"kubernetes.io/hostname": "n1"}), "pinned", job(1, 4, HOUR));
    lab.pass(MINUTE);

    for name in ["typed", "pinned"] {
        let status = lab.status(name).unwrap();
        assert_eq!(status.phase, JobPhase::Blocked);
        assert!(status.message.contains("gpu:a100"), "{}", status.message);
    }
}

#[test]
fn a_job_at_the_user_limit_of_its_type_reserves_nothing_and_does_not_starve() {
    let mut lab = lab_with_types(json!({"userLimit": {"gpu:a100": 4}}));
    submit_a100(&mut lab, "first", job(1, 2, HOUR));
    lab.pass(MINUTE);
    submit_a100(&mut lab, "large", job(1, 4, HOUR));
    submit_a100(&mut lab, "other", of("bob", job(1, 4, 9 * HOUR)));
    lab.pass(MINUTE);
    lab.change_leader(0);

    for number in 0..4 {
        submit_a100(&mut lab, &format!("typed{number}"), job(1, 1, 2 * HOUR));
        lab.submit(&format!("untyped{number}"), job(1, 1, 2 * HOUR));
        lab.pass(10 * MINUTE);
        assert_eq!(lab.nodes_of(&format!("untyped{number}")), ["n2"]);
    }
    let status = lab.status("large").unwrap();
    assert_eq!((status.reason.as_str(), status.reserved), ("UserLimit", false));

    lab.pass(HOUR);
    assert_eq!(["other", "large"].map(|name| lab.starts(name)), [[60], [3600]]);
}

#[test]
fn a_queue_is_not_ready_if_its_limit_on_a_type_would_have_no_effect() {
    let mut lab = lab_with_types(json!({"limit": {"gpu:a100": 4}}));
    for (spec, status) in [
        (json!({"parent": "main", "userLimit": {"gpu:a100": 1}}), "True"),
        (json!({"parent": "main", "userLimit": {"gpu:h100": 1}}), "False"),
        (json!({"parent": "main", "gpuTypes": {"a100": {"nodeSelector": {"rack": "r1"}}}}), "False"),
    ] {
        lab.queue("child", spec);
        lab.pass(MINUTE);
        let stored = &lab.objects[&(BatchKind::Queue, "child".to_owned())];
        assert_eq!(stored["status"]["conditions"][0]["status"], status, "{stored}");
    }
}

#[test]
fn no_planner_preempts_a_job_before_its_minimum_run_time() {
    for is_naive in [false, true] {
        let mut lab = Lab::new(1);
        lab.queue("lab", json!({"minRunTime": "30m"}));
        lab.queue("main", json!({"parent": "lab"}));
        if is_naive {
            use_naive_planner(&mut lab, |cluster, group| {
                let lower =
                    cluster.running.values().filter(|it| it.priority < cluster.waiting[&group].priority);
                let victims = lower.map(|it| it.id).collect();
                vec![Step::Start { group, until: None }, Step::Preempt { group, victims }]
            });
        }

        lab.submit("victim", job(1, 8, 9 * HOUR));
        lab.pass(MINUTE);
        lab.submit("urgent", Spec { priority: 1, ..of("bob", job(1, 8, HOUR)) });
        lab.pass(28 * MINUTE);
        assert_eq!(lab.jobs["victim"].evicted_pods, 0);

        lab.pass(MINUTE);
        if is_naive {
            // It asks for no pass at that time.
            lab.add_node(1);
            lab.lose_node("n1");
        }
        lab.pass(MINUTE);
        assert_eq!(lab.jobs["victim"].evicted_pods, 1);
    }
}
