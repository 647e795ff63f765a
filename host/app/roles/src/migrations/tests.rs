use super::*;
use orlop_apimachinery::Object;
use orlop_apiserver::{Config, Parts};
use orlop_cacher::storage;
use orlop_client::{DeleteOptions, ResourceRef, WriteOptions};
use orlop_pki::{Names, Pki};
use orlop_store::{MemoryStore, Op, Store, Txn};
use orlop_testkit::{eventually, eventually_async};
use orlop_types::resources::*;

/// An API server whose cluster has had no migration, unless `config` says so.
struct Cluster {
    api: ApiServer,
    client: Arc<dyn ApiClient>,
    store: Arc<MemoryStore>,
}

impl Cluster {
    async fn start(config: Config) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let names = Names {
            aliases: Vec::new(),
            node_name: "test".to_owned(),
            cluster_domain: "cluster.local".to_owned(),
            addresses: Vec::new(),
            service_ip: config.service_network.first(),
        };
        let pki = Pki::load_or_create(&directory.path().join("pki"), &names).unwrap();

        let Tasks { tracker, cancel, .. } = Tasks::default();
        let store = MemoryStore::new(tracker.clone(), cancel.clone());
        let parts = Parts {
            store: store.clone(),
            tokens: pki.token_issuer(&config.service_account_issuer, &config.api_audiences).unwrap(),
            clients: pki.clients(),
            front_proxy: pki.front_proxy(),
            nodes: None,
            authorizer: None,
            tracker,
            cancel,
        };

        let api = ApiServer::start(config, parts).await.unwrap();
        Self { client: client(&api), api, store }
    }

    /// Stores an object of the namespace `default` as it is, and waits until it is served.
    async fn put(&self, resource: &Gvr, object: &Value) {
        let name = object["metadata"]["name"].as_str().unwrap();
        let key = storage::key(&resource.resource, "default", name);
        let put = Op::Put { key, value: storage::encode(object).unwrap() };

        let revision = self.store.txn(Txn::of([put])).await.unwrap().revision;
        eventually("the object is served", || self.api.revision() >= revision).await.unwrap();
    }

    async fn create(&self, resource: &Gvr, manager: &str, object: &Value) -> Arc<Object> {
        let at = ResourceRef::new(resource, object["metadata"]["namespace"].as_str().unwrap_or_default(), "");
        let options = WriteOptions { field_manager: manager.to_owned(), ..WriteOptions::default() };
        self.client.create(at, object.to_string().into(), &options).await.unwrap()
    }

    async fn get(&self, resource: &Gvr, namespace: &str, name: &str) -> Option<Arc<Object>> {
        Api::dynamic(&*self.client, resource, namespace).get_opt(name).await.unwrap()
    }

    async fn merge(&self, resource: &Gvr, namespace: &str, name: &str, patch: Value) {
        Api::dynamic(&*self.client, resource, namespace).patch(name, Patch::merge(patch)).await.unwrap();
    }
}

fn wrapped_config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"},
        "immutable": true, "binaryData": {"a": "YWJj\nZA==\n"}})
}

#[test]
fn a_migration_runs_once() {
    assert_eq!(after(None), Migration::ALL);
    assert_eq!(after(Some("1")), Migration::ALL[1..]);
    for record in [&Migration::ALL.len().to_string(), "99", "", "two"] {
        assert_eq!(after(Some(record)), [], "{record}");
    }
}

#[tokio::test]
async fn a_new_cluster_needs_no_migration() {
    let c = Cluster::start(Config { system_annotations: of_new_cluster(), ..Config::default() }).await;
    assert_eq!(pending(&*c.client).await.unwrap(), []);
}

#[tokio::test]
async fn base64_is_repaired_once_and_again_without_the_record() {
    let c = Cluster::start(Config::default()).await;
    let stored = async |name| c.get(&CONFIG_MAPS, "default", name).await.unwrap().value_at("binaryData.a");

    c.put(&CONFIG_MAPS, &wrapped_config_map("first")).await;
    run(&c.api).await.unwrap();
    assert_eq!(stored("first").await, "YWJjZA==");

    c.put(&CONFIG_MAPS, &wrapped_config_map("second")).await;
    run(&c.api).await.unwrap();
    assert_eq!(stored("second").await, "YWJj\nZA==\n");

    // As after the restore of an old backup.
    c.merge(&NAMESPACES, "", KUBE_SYSTEM, json!({"metadata": {"annotations": null}})).await;
    run(&c.api).await.unwrap();
    assert_eq!(stored("second").await, "YWJjZA==");
}

#[tokio::test]
async fn the_record_stops_before_a_migration_that_fails() {
    let c = Cluster::start(Config::default()).await;
    let key = storage::key("configmaps", "default", "unreadable");
    c.store.txn(Txn::of([Op::Put { key, value: "orl:enc:".into() }])).await.unwrap();
    c.put(&CONFIG_MAPS, &wrapped_config_map("readable")).await;

    run(&c.api).await.unwrap_err();
    assert_eq!(pending(&*c.client).await.unwrap()[0], Migration::CanonicalBase64);
    let readable = c.get(&CONFIG_MAPS, "default", "readable").await.unwrap();
    assert_eq!(readable.value_at("binaryData.a"), "YWJjZA==");
}

#[tokio::test]
async fn templates_equal_their_copies_before_the_controllers_start() {
    let c = Cluster::start(Config::default()).await;
    let labels = json!({"a": "b"});
    let pod = json!({"hostNetwork": false, "enableServiceLinks": false, "dnsPolicy": "",
        "containers": [{"name": "c", "image": "i", "stdin": false, "env": [{"name": "A", "value": ""}]}]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});

    let old = json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec,
        "metadata": {"name": "d", "namespace": "default", "uid": "u", "generation": 1}});
    c.put(&DEPLOYMENTS, &old).await;
    assert_eq!(c.get(&DEPLOYMENTS, "default", "d").await.unwrap().value_at("spec"), spec);
    run_before_controllers(&c.api).await;

    let copy = json!({"metadata": {"name": "r", "namespace": "default"}, "spec": spec});
    let copy = c.create(&REPLICA_SETS, "test", &copy).await;
    let now = c.get(&DEPLOYMENTS, "default", "d").await.unwrap();
    assert_eq!(now.value_at("spec.template"), copy.value_at("spec.template"));
    assert_eq!(now.value_at("metadata.generation"), 1);
}

#[tokio::test]
async fn fields_that_others_have_added_to_children_are_kept_before_the_controllers_start() {
    const SHARED: &str = "orlop.dev/shared-children";

    let c = Cluster::start(Config::default()).await;
    for name in ["edited", "untouched"] {
        let spec = json!({"source": {"builtin": name}});
        c.create(&PLUGINS, "test", &json!({"metadata": {"name": name}, "spec": spec})).await;

        let metadata = json!({"name": name, "namespace": "default", "annotations": {"orlop.dev/owner": "x"}});
        let policy = json!({"metadata": metadata, "spec": {"podSelector": {}}});
        c.create(&NETWORK_POLICIES, &format!("system:plugin:{name}/children"), &policy).await;
    }
    c.merge(&NETWORK_POLICIES, "default", "edited", json!({"spec": {"ingress": [{}]}})).await;

    let settings = shared_children::settings(&*c.client).await.unwrap();
    assert_eq!(settings.len(), 1, "{settings:?}");
    assert!(
        settings[0].description.contains("networkpolicies default/edited (spec.ingress)"),
        "{settings:?}"
    );

    run_before_controllers(&c.api).await;
    let shared = c.get(&PLUGINS, "", "edited").await.unwrap().annotation(SHARED);
    assert_eq!(shared.as_deref(), Some("networkpolicies.networking.k8s.io"));

    let exclusive = json!({"metadata": {"annotations": {SHARED: ""}}});
    c.merge(&PLUGINS, "", "edited", exclusive).await;
    assert!(shared_children::settings(&*c.client).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_objects_for_metrics_are_removed_unless_they_are_in_use() {
    const SERVICE: &str = "v1beta1.metrics.k8s.io";
    const ROLE: &str = "system:aggregated-metrics-reader";
    let c = Cluster::start(Config::default()).await;
    let remaining = async || {
        Migration::MetricsObjects.run(&c.api).await.unwrap();
        [c.get(&API_SERVICES, "", SERVICE).await.is_some(), c.get(&CLUSTER_ROLES, "", ROLE).await.is_some()]
    };

    let mut service = json!({"metadata": {"name": SERVICE}, "spec": {
        "group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}});
    let role =
        json!({"metadata": {"name": ROLE, "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}}});
    let binding = json!({"metadata": {"name": "top"}, "roleRef": {"kind": "ClusterRole", "name": ROLE}});
    c.create(&API_SERVICES, "kube-aggregator", &service).await;
    c.create(&CLUSTER_ROLES, "kube-apiserver", &role).await;
    c.create(&CLUSTER_ROLE_BINDINGS, "test", &binding).await;
    assert_eq!(remaining().await, [false, true]);

    service["spec"]["service"] = json!({"namespace": "kube-system", "name": "metrics-server"});
    c.create(&API_SERVICES, "helm", &service).await;
    c.client
        .delete(ResourceRef::new(&CLUSTER_ROLE_BINDINGS, "", "top"), &DeleteOptions::default())
        .await
        .unwrap();
    assert_eq!(remaining().await, [true, false]);
}

#[tokio::test]
async fn the_dns_service_gets_the_standard_target_port() {
    let c =
        Cluster::start(Config { cluster_dns: "10.96.0.10:10053".parse().ok(), ..Config::default() }).await;
    let service = async || c.get(&SERVICES, "kube-system", "kube-dns").await;
    eventually_async("the DNS Service exists", || async { service().await.is_some() }).await.unwrap();

    let old =
        json!({"spec": {"ports": [{"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 10053}]}});
    c.merge(&SERVICES, "kube-system", "kube-dns", old).await;

    // The API server's own update of the Service can cause a conflict.
    let migrate = || async {
        let result = Migration::DnsTargetPort.run(&c.api).await;
        result.inspect_err(|error| assert!(error.is_conflict(), "{error}")).is_ok()
    };
    eventually_async("the migration has no conflict", migrate).await.unwrap();
    assert_eq!(service().await.unwrap().value_at("spec.ports")[0]["targetPort"], 53);
}
