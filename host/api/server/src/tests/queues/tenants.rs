//! What a tenant cannot do: use another's queue, forge a stamp or a user, or leave a mandatory queue.

use super::*;
use orlop_apimachinery::Gvr;
use orlop_client::admission::{Admission, AdmissionRequest, Grounds, Operation, Verdict};

/// A plugin that forges a stamp, and lets the template cache be used.
struct Forger;

impl Grounds for Forger {
    fn hold(&self) -> bool {
        true
    }
}

fn forged(pod: Value) -> Value {
    let submission = r#"{"queue":"theirs","mandatory":true}"#;
    with(with(pod, "labels", JOB_LABEL, "forged"), "annotations", SUBMISSION_ANNOTATION, submission)
}

#[async_trait::async_trait]
impl Admission for Forger {
    fn handles(&self, _operation: Operation, gvr: &Gvr, _subresource: &str) -> bool {
        gvr.resource == "pods"
    }

    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        Some(Arc::new(Self))
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter_mut().for_each(|request| request.object = request.object.take().map(forged));
        requests.iter().map(|_| Verdict { changed: true, ..Verdict::allow() }).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}

#[test]
fn tenants_can_only_read_queues_and_hold_their_jobs() {
    run(async {
        let f = cluster().await;
        let jobs = "/apis/orlop.dev/v1/namespaces/default/queuedjobs";
        let (one, status) = (format!("{jobs}/j"), format!("{jobs}/j/status"));
        let record = json!({"metadata": {"name": "j"}, "status": {"queue": "gpu", "position": 2}});
        // Orlop's scheduler gets its permissions from a group.
        let scheduler = "system:kube-scheduler";
        f.bind("", "cluster-admin", scheduler).await;
        assert_eq!(f.r#as(scheduler, "POST", jobs, &record).await.ok()["status"], record["status"]);
        let update = json!({"status": {"position": null, "phase": "Running"}});
        assert_eq!(
            f.merge_as(scheduler, &status, &update).await.ok()["status"],
            json!({"queue": "gpu", "phase": "Running"})
        );

        let hold = json!({"spec": {"hold": true}, "status": {"queue": "cpu"}});
        let held = f.merge_as("ann", &one, &hold).await.ok();
        assert_eq!(json!([held["spec"]["hold"], held["status"]["queue"]]), json!([true, "gpu"]));
        f.merge_as("bob", &status, &hold).await.refused(403);
        f.r#as("bob", "DELETE", &one, &Value::Null).await.refused(403);
        f.r#as("bob", "POST", jobs, &record).await.refused(403);
        let gone = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "gone", "uid": "u"}});
        f.merge_as("bob", &one, &owned(json!({}), &gone)).await.refused(422);
        let headers = [("impersonate-user", "bob"), ("content-type", "application/apply-patch+yaml")];
        let applied = json!({"apiVersion": "orlop.dev/v1", "kind": "QueuedJob", "metadata": {"name": "new"}});
        let path = format!("{jobs}/new?fieldManager=m");
        f.call(Caller::Admin, "PATCH", &path, &headers, applied.to_string()).await.refused(403);

        for (resource, code) in [("batchqueues", 200), ("advancereservations", 200), ("queueusages", 403)] {
            let path = format!("/apis/orlop.dev/v1/{resource}");
            assert_eq!(f.r#as("anyone", "GET", &path, &Value::Null).await.code, code);
            f.r#as("bob", "POST", &path, &json!({"metadata": {"name": "x"}})).await.refused(403);
        }
    });
}

#[test]
fn a_queue_accepts_only_its_namespaces() {
    run(async {
        let f = cluster().await;
        let mut web = deployment("web");
        web["spec"]["template"] = queued(web["spec"]["template"].take(), "theirs");
        for (path, object) in [
            (PODS, queued(pod("p"), "theirs")),
            (JOBS, queued(job("j", json!({})), "theirs")),
            (DEPLOYMENTS, web),
        ] {
            says(
                &f.r#as("ann", "POST", path, &object).await.refused(403),
                "does not accept jobs from namespace \"default\"",
            );
        }
        let unknown = f.r#as("ann", "POST", PODS, &queued(pod("p"), "typo")).await;
        says(&warnings(&unknown), "does not exist");
        assert_eq!(stamp(&unknown.ok())["queue"], "typo");

        // A Job whose queue no longer accepts it can still be changed, but gets no more pods.
        let made = f.r#as("ann", "POST", JOBS, &queued(job("j", json!({})), "gpu")).await.ok();
        f.patch(&format!("{QUEUES}/gpu"), "merge-patch+json", &json!({"spec": {"namespaces": []}}))
            .await
            .ok();
        f.merge_as("ann", &format!("{JOBS}/j"), &json!({"spec": {"activeDeadlineSeconds": 1}})).await.ok();
        f.post(PODS, &owned(unnamed(), &made)).await.refused(403);
    });
}

#[test]
fn a_stamp_cannot_be_forged_or_changed() {
    run(async {
        let f = cluster().await;
        assert_eq!(stamp(&f.post(PODS, &forged(pod("plain"))).await.ok()), Value::Null);
        let mut manifest = queued(pod("p"), "gpu");
        manifest["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "2"}});
        let made = f.r#as("ann", "POST", PODS, &forged(manifest)).await.ok();
        let expected = json!({"queue": "gpu", "user": "ann", "owner": {"apiVersion": "v1", "kind": "Pod", "name": "p"}, "gangSize": 1});
        assert_eq!(stamp(&made), expected);
        for path in ["p", "p/status", "plain", "plain/status"] {
            f.patch(&format!("{PODS}/{path}"), "merge-patch+json", &forged(json!({}))).await.refused(422);
        }
        let path = format!("{PODS}/p");
        f.merge_as("ann", &path, &queued(json!({}), "cpu")).await.refused(422);
        let emptied = json!({"metadata": {"labels": null, "annotations": null}});
        assert_eq!(f.merge_as("ann", &path, &emptied).await.ok(), made);

        let resize = async |cpu: &str| {
            let patch =
                json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}});
            f.patch(&format!("{path}/resize"), "strategic-merge-patch+json", &patch).await
        };
        says(&resize("3").await.refused(403), "cannot raise the cpu request");
        resize("1").await.ok();

        let mut web = deployment("web");
        web["spec"]["selector"]["matchLabels"][JOB_LABEL] = "copied".into();
        web["spec"]["template"]["metadata"]["labels"][JOB_LABEL] = "copied".into();
        says(&f.post(DEPLOYMENTS, &web).await.refused(422), "which the API server sets");

        f.server.set_admission(Arc::new(Forger));
        assert_eq!(stamp(&f.post(PODS, &pod("other")).await.ok()), Value::Null);
        assert_eq!(
            stamp(&f.merge_as("ann", &path, &with(json!({}), "labels", "a", "b")).await.ok()),
            expected
        );
        for (name, expected) in [("p", expected), ("plain", Value::Null)] {
            let binding = forged(json!({"metadata": {"name": name}, "target": {"name": "n1"}}));
            f.post(&format!("{PODS}/{name}/binding"), &binding).await.ok();
            assert_eq!(stamp(&f.get(&format!("{PODS}/{name}")).await.ok()), expected);
        }
    });
}

#[test]
fn the_template_cache_does_not_hide_a_queue() {
    run(async {
        let f = start().await;
        f.server.set_admission(Arc::new(Forger));
        let web = f.post(DEPLOYMENTS, &deployment("web")).await.ok();
        let three = async |pod: &Value| {
            let mut all = Vec::new();
            for _ in 0..3 {
                all.push(stamp(&f.post(PODS, pod).await.ok())["queue"].clone());
            }
            assert!(all.iter().all(|queue| *queue == all[0]), "{all:?}");
            all.remove(0)
        };
        let (bare, replica) = (unnamed(), owned(unnamed(), &web));
        assert_eq!((three(&bare).await, three(&replica).await), (Value::Null, Value::Null));
        f.patch(&format!("{DEPLOYMENTS}/web"), "merge-patch+json", &queued(json!({}), "q")).await.ok();
        f.settled().await;
        assert_eq!(three(&replica).await, "q");
        f.patch(NAMESPACE, "merge-patch+json", &queued(json!({}), "q")).await.ok();
        f.settled().await;
        assert_eq!(three(&bare).await, "q");
    });
}

#[test]
fn a_mandatory_queue_cannot_be_left() {
    run(async {
        let f = cluster().await;
        let mut gated = pod("gated");
        gated["spec"]["schedulingGates"] = json!([{"name": "later"}]);
        f.r#as("ann", "POST", PODS, &gated).await.ok();
        f.bind("default", "cluster-admin", "owner").await;
        let label = queued(json!({}), "theirs");
        says(
            &f.merge_as("owner", NAMESPACE, &label).await.refused(403),
            "permission to update the BatchQueue",
        );
        f.patch(NAMESPACE, "merge-patch+json", &label).await.ok();
        f.settled().await;
        let unlabel = json!({"metadata": {"labels": {QUEUE_LABEL: null}}});
        for path in [NAMESPACE.to_owned(), format!("{NAMESPACE}/status")] {
            f.merge_as("owner", &path, &unlabel).await.refused(403);
        }

        let found = stamp(&f.r#as("ann", "POST", PODS, &pod("p")).await.ok());
        assert_eq!(json!([found["queue"], found["mandatory"]]), json!(["theirs", true]));
        let made = f.r#as("ann", "POST", JOBS, &job("j", json!({}))).await.ok();
        assert_eq!(stamp(&f.pod_of(&made).await)["user"], "ann");
        for (path, object) in [(PODS, pod("q")), (JOBS, job("k", json!({})))] {
            says(
                &f.r#as("ann", "POST", path, &queued(object, "cpu")).await.refused(403),
                "must use queue \"theirs\"",
            );
        }
        let mut pinned = with(pod("static-n1"), "annotations", "kubernetes.io/config.mirror", "hash");
        pinned["spec"]["nodeName"] = "n1".into();
        says(&f.r#as("ann", "POST", PODS, &pinned).await.refused(422), "spec.nodeName");
        let mirror =
            f.call(Caller::Node, "POST", PODS, &[("content-type", "application/json")], pinned.to_string());
        assert_eq!(stamp(&mirror.await.ok()), Value::Null);
        let ungate = json!({"spec": {"schedulingGates": null}});
        f.merge_as("ann", &format!("{PODS}/gated"), &ungate).await.refused(403);
    });
}

#[test]
fn a_pod_whose_owner_is_unknown_is_rejected_only_if_queues_exist() {
    run(async {
        let f = start().await;
        let mut made = f.post(JOBS, &job("j", json!({}))).await.ok();
        made["metadata"]["uid"] = "another".into();
        f.pod_of(&made).await;
        f.post(QUEUES, &json!({"metadata": {"name": "q"}})).await.ok();
        says(&f.post(PODS, &owned(unnamed(), &made)).await.refused(403), "owner Job \"j\" does not exist");

        let map = f.post(MAPS, &config_map("m", json!({}), "")).await.ok();
        f.patch(&format!("{MAPS}/m"), "merge-patch+json", &owned(json!({}), &map)).await.ok();
        says(&f.post(PODS, &owned(unnamed(), &map)).await.refused(403), "cycle");
        f.pod_of(&json!({"apiVersion": "aggregated.example/v1", "kind": "Other", "metadata": {"name": "o", "uid": "u"}})).await;
    });
}

#[test]
fn users_are_charged_for_what_they_submit() {
    run(async {
        let f = cluster().await;
        let user = |object: &Value| object["metadata"]["annotations"][SUBMITTER].clone();
        let claim = |object| with(object, "annotations", SUBMITTER, "bob");
        assert_eq!(
            user(&f.r#as("ann", "POST", DEPLOYMENTS, &claim(deployment("plain"))).await.ok()),
            Value::Null
        );
        let labelled =
            f.merge_as("ann", &format!("{DEPLOYMENTS}/plain"), &queued(json!({}), "cpu")).await.ok();
        assert_eq!(user(&labelled), "ann");

        let (manifest, path) = (queued(deployment("web"), "gpu"), format!("{DEPLOYMENTS}/web"));
        let web = f.r#as("ann", "POST", DEPLOYMENTS, &claim(manifest.clone())).await.ok();
        let replaced = f.r#as("bob", "PUT", &path, &manifest).await.ok();
        assert_eq!(json!([user(&replaced), replaced["metadata"]["generation"]]), json!(["ann", 1]));
        assert_eq!(user(&f.merge_as("bob", &path, &claim(json!({}))).await.ok()), "ann");
        assert_eq!(
            user(&f.patch(&format!("{path}/status"), "merge-patch+json", &claim(json!({}))).await.ok()),
            "ann"
        );

        let sets = "/apis/apps/v1/namespaces/default/replicasets";
        let set = |name: &str| owned(json!({"metadata": {"name": name}, "spec": manifest["spec"]}), &web);
        let copied = f.post(sets, &with(set("copied"), "annotations", SUBMITTER, "ann")).await.ok();
        assert_eq!(
            (user(&copied), stamp(&f.pod_of(&copied).await)["user"].take()),
            (json!("ann"), json!("ann"))
        );

        // An owner reference does not let bob charge ann.
        let planted = f.r#as("bob", "POST", sets, &set("planted")).await.ok();
        assert_eq!(stamp(&f.pod_of(&planted).await)["user"], "bob");
        assert_eq!(stamp(&f.r#as("bob", "POST", PODS, &owned(unnamed(), &web)).await.ok())["user"], "bob");

        let map = f.post(MAPS, &claim(config_map("m", json!({QUEUE_LABEL: "gpu"}), ""))).await.ok();
        assert_eq!(stamp(&f.pod_of(&map).await)["user"], "namespace:default");
    });
}

#[test]
fn an_operator_charges_its_user() {
    run(async {
        let f = cluster().await;
        let pools = f.define("x.example", "Pool").await;
        f.grant("default", "operator", "create", "pods").await;
        for user in ["ann", "bob", "operator"] {
            f.grant("default", user, "create", "pools").await;
            f.grant("default", user, "patch", "pools").await;
        }

        let create = async |user: &str, name: &str| {
            let pool = json!({"apiVersion": "x.example/v1", "kind": "Pool", "metadata": {"name": name}});
            f.r#as(user, "POST", &pools, &queued(pool, "gpu")).await.ok()
        };
        let charged = async |user: &str, owner: &Value| {
            stamp(&f.r#as(user, "POST", PODS, &owned(unnamed(), owner)).await.ok())["user"].take()
        };
        let cluster = create("ann", "cluster").await;
        assert_eq!(charged("operator", &cluster).await, "ann");
        assert_eq!(charged("bob", &cluster).await, "bob");

        for (creator, adopter, user) in
            [("operator", "operator", "ann"), ("bob", "bob", "bob"), ("bob", "operator", "bob")]
        {
            let name = format!("{creator}-{adopter}");
            let workers = create(creator, &name).await;
            f.merge_as(adopter, &format!("{pools}/{name}"), &owned(json!({}), &cluster)).await.ok();
            assert_eq!(charged("operator", &workers).await, user, "{name}");
        }
    });
}
