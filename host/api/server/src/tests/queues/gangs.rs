//! Which job a pod belongs to, and the size and limits of its gang.

use super::*;

const GANG_SIZE: &str = "orlop.dev/gang-size";
const TIME_LIMIT: &str = "orlop.dev/time-limit";
const KUEUE: &str = "kueue.x-k8s.io/queue-name";

#[test]
fn a_job_is_a_gang_or_an_array_of_tasks() {
    run(async {
        let f = cluster().await;
        let train = queued(job("train", json!({"parallelism": 4, "completions": 4})), "gpu");
        let train = with(train, "annotations", "kueue.x-k8s.io/podset-required-topology", "rack");
        let train = f.r#as("ann", "POST", JOBS, &with(train, "annotations", TIME_LIMIT, "1.5d")).await.ok();
        let first = f.pod_of(&train).await;
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": train["metadata"]["uid"]});
        assert_eq!(
            stamp(&first),
            json!({"queue": "gpu", "user": "ann", "owner": owner, "gangSize": 4, "timeLimit": "1d12h",
                "topology": {"key": "rack", "required": true}})
        );
        assert_eq!(first["metadata"]["labels"][QUEUE_LABEL], "gpu");
        assert_eq!((job_name(&train), stamp(&train)), (job_name(&first), stamp(&first)));
        let status = json!({"status": {"succeeded": 1, "uncountedTerminatedPods": {"succeeded": ["u"]}}});
        f.patch(&format!("{JOBS}/train/status"), "merge-patch+json", &status).await.ok();
        let later = f.pod_of(&train).await;
        assert_eq!((job_name(&later), &stamp(&later)["gangSize"]), (job_name(&first), &json!(2)));

        for (name, spec, size, expected) in [
            ("a", json!({"parallelism": 3}), None, json!([3, null, null])),
            (
                "b",
                json!({"parallelism": 9, "completions": 2, "activeDeadlineSeconds": 60}),
                None,
                json!([2, null, "1m"]),
            ),
            ("c", json!({"parallelism": 4, "completions": 9}), None, json!([1, true, null])),
            ("d", json!({"parallelism": 4, "completions": 9}), Some("4"), json!([4, null, null])),
            (
                "e",
                json!({"parallelism": 4, "activeDeadlineSeconds": i64::MAX}),
                Some("1"),
                json!([1, true, null]),
            ),
        ] {
            let made = queued(job(name, spec), "gpu");
            let made = size.iter().fold(made, |made, size| with(made, "annotations", GANG_SIZE, size));
            let found = stamp(&f.pod_of(&f.post(JOBS, &made).await.ok()).await);
            assert_eq!(json!([found["gangSize"], found["task"], found["timeLimit"]]), expected, "{name}");
        }
    });
}

#[test]
fn invalid_settings_are_rejected_when_the_owner_is_created() {
    run(async {
        let f = cluster().await;
        let valid = || queued(job("j", json!({"parallelism": 2})), "gpu");
        for (map, key, value, hint) in [
            ("annotations", GANG_SIZE, "3", "only 2 of its pods"),
            ("annotations", GANG_SIZE, "0", "from 1 to 10000"),
            ("annotations", TIME_LIMIT, "90", "such as 90s"),
            ("annotations", "orlop.dev/preferred-topology", "a b", "node label"),
            ("labels", "kueue.x-k8s.io/max-exec-time-seconds", "1h", "such as 3600"),
            ("labels", QUEUE_LABEL, "GPU", "lower case"),
            ("labels", QUEUE_LABEL, "", "name of a BatchQueue"),
        ] {
            let message = f.post(JOBS, &with(valid(), map, key, value)).await.refused(422);
            says(&message, &format!("metadata.{map}[{key}]"));
            says(&message, hint);
        }
        says(
            &f.post(JOBS, &queued(job("j", json!({"parallelism": 10_001})), "gpu")).await.refused(422),
            "at most",
        );
        let mut other = valid();
        other["spec"]["template"] = queued(other["spec"]["template"].take(), "cpu");
        other["spec"]["template"]["spec"]["nodeName"] = "n1".into();
        let message = f.post(JOBS, &other).await.refused(422);
        says(&message, "spec.template.spec.nodeName");
        says(&message, "differs from the Job's queue");
        let cron = with(queued(cron_job("c"), "gpu"), "annotations", GANG_SIZE, "2");
        says(&f.post(CRON_JOBS, &cron).await.refused(422), "only 1 of its pods");
        f.post(PODS, &with(queued(pod("p"), "gpu"), "annotations", GANG_SIZE, "2")).await.refused(422);

        f.post(JOBS, &valid()).await.ok();
        let (path, relabel) = (format!("{JOBS}/j"), queued(json!({}), "cpu"));
        says(&f.merge_as("ann", &path, &relabel).await.refused(422), "suspend the Job first");
        f.merge_as("ann", &path, &json!({"spec": {"suspend": true}})).await.ok();
        f.settled().await;
        f.merge_as("ann", &path, &relabel).await.ok();
    });
}

#[test]
fn the_job_is_the_outermost_owner_that_is_one_run() {
    run(async {
        let f = cluster().await;
        let cron = with(queued(cron_job("nightly"), "cpu"), "annotations", TIME_LIMIT, "1h");
        let cron = f.r#as("ann", "POST", CRON_JOBS, &cron).await.ok();
        for name in ["one", "two"] {
            let run = f.post(JOBS, &owned(job(name, json!({})), &cron)).await.ok();
            let found = stamp(&f.pod_of(&run).await);
            assert_eq!(
                json!([found["owner"]["name"], found["user"], found["timeLimit"]]),
                json!([name, "ann", "1h"])
            );
        }

        let path = f.define("example.com", "Training").await;
        let training = json!({"apiVersion": "example.com/v1", "kind": "Training", "metadata": {"name": "t"}});
        let training =
            f.post(&path, &with(queued(training, "gpu"), "annotations", GANG_SIZE, "5")).await.ok();
        let launcher = f.post(JOBS, &owned(job("launcher", json!({})), &training)).await.ok();
        let (worker, launcher) = (f.pod_of(&training).await, f.pod_of(&launcher).await);
        assert_eq!((job_name(&worker), &stamp(&launcher)["gangSize"]), (job_name(&launcher), &json!(5)));

        let mut driver = queued(pod("driver"), "cpu");
        driver["spec"]["serviceAccountName"] = "spark".into();
        let driver = f.r#as("ann", "POST", PODS, &driver).await.ok();
        let account = "system:serviceaccount:default:spark";
        f.bind("default", "edit", account).await;
        let executor = stamp(&f.r#as(account, "POST", PODS, &owned(pod("executor"), &driver)).await.ok());
        assert_eq!(
            json!([executor["queue"], executor["user"], executor["owner"]["name"]]),
            json!(["cpu", "ann", "executor"])
        );
    });
}

#[test]
fn a_job_set_is_one_gang_unless_its_jobs_wait_for_each_other() {
    run(async {
        let f = cluster().await;
        let path = f.define("jobset.x-k8s.io", "JobSet").await;
        let counts = || json!({"parallelism": 2, "completions": 2});
        let set = |name: &str| {
            let template = json!({"spec": job("", counts())["spec"]});
            let parts = json!([{"name": "a", "template": template}, {"name": "b", "replicas": 3, "template": template}]);
            let set = json!({"apiVersion": "jobset.x-k8s.io/v1", "kind": "JobSet", "metadata": {"name": name},
                "spec": {"replicatedJobs": parts}});
            queued(set, "gpu")
        };
        let child = async |set: &Value, suffix: &str| {
            let name = format!("{}-{suffix}", set["metadata"]["name"].as_str().unwrap());
            f.post(JOBS, &owned(job(&name, counts()), set)).await.ok()
        };
        let whole = f.post(&path, &set("whole")).await.ok();
        let (a, b) = (child(&whole, "a-0").await, child(&whole, "b-2").await);
        let (first, second) = (f.pod_of(&a).await, f.pod_of(&b).await);
        assert_eq!((job_name(&first), &stamp(&first)["gangSize"]), (job_name(&second), &json!(8)));
        let status = json!({"status": {"succeeded": 1}});
        f.patch(&format!("{JOBS}/whole-b-2/status"), "merge-patch+json", &status).await.ok();
        assert_eq!(stamp(&f.pod_of(&a).await)["gangSize"], 7);
        says(&f.post(&path, &with(set("x"), "annotations", GANG_SIZE, "9")).await.refused(422), "only 8");

        let mut large = set("large");
        large["spec"]["replicatedJobs"][1]["replicas"] = 1000.into();
        large["status"] = json!({"replicatedJobsStatus": [{"name": "b", "succeeded": 10}]});
        let large = f.post(&path, &large).await.ok();
        assert_eq!(stamp(&f.pod_of(&child(&large, "a-0").await).await)["gangSize"], 1982);

        let (mut ordered, mut dependent, mut partial) = (set("ordered"), set("dependent"), set("partial"));
        ordered["spec"]["startupPolicy"] = json!({"startupPolicyOrder": "InOrder"});
        dependent["spec"]["replicatedJobs"][1]["dependsOn"] = json!([{"name": "a", "status": "Complete"}]);
        partial["metadata"]["labels"] = json!({});
        partial["spec"]["replicatedJobs"][0]["template"]["metadata"] =
            json!({"labels": {QUEUE_LABEL: "gpu"}});
        for set in [ordered, dependent, partial] {
            let set = f.post(&path, &set).await.ok();
            let pod = queued(owned(unnamed(), &child(&set, "a-0").await), "gpu");
            let found = stamp(&f.post(PODS, &pod).await.ok());
            assert_eq!(json!([found["owner"]["kind"], found["gangSize"]]), json!(["Job", 2]), "{set}");
        }
    });
}

#[test]
fn pods_join_groups_of_three_apis() {
    run(async {
        let f = cluster().await;
        let groups = "/apis/scheduling.k8s.io/v1alpha2/namespaces/default/podgroups";
        let mut member = unnamed();
        member["spec"]["schedulingGroup"] = json!({"podGroupName": "g"});
        says(&f.post(PODS, &member).await.refused(403), "\"g\" does not exist; create it before");
        let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 3}},
            "schedulingConstraints": {"topology": [{"key": "rack"}]}}});
        for (field, value) in [
            ("priority", json!(1)),
            ("disruptionMode", json!("Pod")),
            ("resourceClaims", json!([{"name": "c"}])),
            ("schedulingPolicy", json!({"gang": {"minCount": 0}})),
        ] {
            let mut invalid = group.clone();
            invalid["spec"][field] = value;
            says(&f.post(groups, &invalid).await.refused(422), field);
        }
        f.r#as("ann", "POST", groups, &group).await.ok();
        says(&warnings(&f.post(PODS, &member).await), "no effect without a queue");
        f.merge_as("ann", &format!("{groups}/g"), &queued(json!({}), "gpu")).await.ok();
        let found = stamp(&f.post(PODS, &member).await.ok());
        assert_eq!(
            json!([found["queue"], found["gangSize"], found["topology"]["key"]]),
            json!(["gpu", 3, "rack"])
        );

        let member = with(queued(unnamed(), "gpu"), "labels", "scheduling.x-k8s.io/pod-group", "g");
        says(&f.post(PODS, &member).await.refused(403), "CRD is not installed");
        let path = f.define("scheduling.x-k8s.io", "PodGroup").await;
        let group = json!({"apiVersion": "scheduling.x-k8s.io/v1", "kind": "PodGroup", "metadata": {"name": "g"}, "spec": {"minMember": 4}});
        f.post(&path, &group).await.ok();
        assert_eq!(stamp(&f.post(PODS, &member).await.ok())["gangSize"], 4);

        let member =
            with(with(unnamed(), "labels", KUEUE, "gpu"), "labels", "kueue.x-k8s.io/pod-group-name", "g");
        says(&f.post(PODS, &member).await.refused(422), "pod-group-total-count");
        let member = with(member, "annotations", "kueue.x-k8s.io/pod-group-total-count", "2");
        let (one, two) = (f.post(PODS, &member).await.ok(), f.post(PODS, &member).await.ok());
        assert_eq!((job_name(&one), &stamp(&one)["gangSize"]), (job_name(&two), &json!(2)));
    });
}

#[test]
fn both_versions_serve_the_same_pod_groups() {
    run(async {
        let f = cluster().await;
        let path = |version: &str| format!("/apis/scheduling.k8s.io/{version}/namespaces/default/podgroups");
        let policy = json!({"gang": {"minCount": 3}});
        let alpha = json!({"schedulingPolicy": policy, "disruptionMode": "PodGroup",
            "podGroupTemplateRef": {"workload": {"workloadName": "w", "podGroupTemplateName": "t"}}});
        let beta = json!({"schedulingPolicy": policy, "disruptionMode": {"all": {}},
            "workloadRef": {"workloadName": "w", "templateName": "t"}});

        let versions = [("v1alpha2", &alpha), ("v1beta1", &beta)];
        for (name, spec) in versions {
            let group = queued(json!({"metadata": {"name": name}, "spec": spec}), "gpu");
            f.r#as("ann", "POST", &path(name), &group).await.ok();
            for (version, spec) in versions {
                let patch = with(json!({}), "labels", "via", version);
                let found = f.merge_as("ann", &format!("{}/{name}", path(version)), &patch).await.ok();
                assert_eq!(found["apiVersion"], format!("scheduling.k8s.io/{version}"));
                assert_eq!(found["spec"], *spec);
            }

            let mut member = unnamed();
            member["spec"]["schedulingGroup"] = json!({"podGroupName": name});
            assert_eq!(stamp(&f.post(PODS, &member).await.ok())["gangSize"], 3);
        }

        for (field, value) in [
            ("disruptionMode", json!({"single": {}})),
            ("parentCompositePodGroupName", json!("p")),
            ("preemptionPolicy", json!("Never")),
        ] {
            let group =
                json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": policy, field: value}});
            says(&f.post(&path("v1beta1"), &group).await.refused(422), field);
        }
    });
}

#[test]
fn the_label_of_kueue_counts_only_with_queues_and_without_kueue() {
    run(async {
        let f = start().await;
        let submit = async |name: &str| {
            let made =
                f.post(JOBS, &with(job(name, json!({"suspend": true})), "labels", KUEUE, "q")).await.ok();
            json!([made["spec"]["suspend"], stamp(&f.pod_of(&made).await)["queue"]])
        };
        assert_eq!(submit("before").await, json!([true, null]));
        f.post(QUEUES, &json!({"metadata": {"name": "q"}, "spec": {"namespaces": ["*"]}})).await.ok();
        assert_eq!(submit("ours").await, json!([false, "q"]));
        let again =
            f.patch(&format!("{JOBS}/ours"), "merge-patch+json", &json!({"spec": {"suspend": true}})).await;
        assert_eq!(again.ok()["spec"]["suspend"], false, "applying the manifest again does not stop the Job");
        let mut cron = with(cron_job("c"), "labels", KUEUE, "q");
        cron["spec"]["suspend"] = true.into();
        assert_eq!(f.post(CRON_JOBS, &cron).await.ok()["spec"]["suspend"], true);
        f.define("kueue.x-k8s.io", "Workload").await;
        assert_eq!(submit("theirs").await, json!([true, null]));
    });
}

#[test]
fn two_pod_groups_cannot_each_take_half_of_a_quota() {
    run(async {
        let f = cluster().await;
        crate::tests::quota::limit(&f, "q", json!({"hard": {"pods": "4"}})).await;
        let create = async |group: &str| {
            let member = with(queued(unnamed(), "gpu"), "labels", "kueue.x-k8s.io/pod-group-name", group);
            f.post(PODS, &with(member, "annotations", "kueue.x-k8s.io/pod-group-total-count", "3")).await
        };

        for group in ["a", "b", "a"] {
            create(group).await.ok();
        }
        says(&create("b").await.refused(403), "podgroup-a-");
        says(&create("c").await.refused(403), "podgroup-a-");

        create("a").await.ok();
        says(&create("b").await.refused(403), "exceeded quota");
    });
}

#[test]
fn a_job_without_a_stamp_gets_one_when_it_has_no_pods() {
    run(async {
        let f = cluster().await;

        // Like a Job of an earlier release, one that is older than its PodGroup has no stamp.
        let mut early = queued(job("j", json!({})), "gpu");
        early["spec"]["template"]["spec"]["schedulingGroup"] = json!({"podGroupName": "g"});
        f.post(JOBS, &early).await.ok();
        let group =
            json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 1}}}});
        f.post("/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups", &group).await.ok();
        f.settled().await;

        for (active, is_stamped) in [(1, false), (0, true)] {
            let status = json!({"status": {"active": active}});
            let updated = f.patch(&format!("{JOBS}/j/status"), "merge-patch+json", &status).await.ok();
            assert_eq!(stamp(&updated).is_object(), is_stamped);
        }
    });
}
