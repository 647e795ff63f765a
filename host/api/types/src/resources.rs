//! The name of each resource that the host uses. No other file declares one.

use orlop_apimachinery::Gvr;

/// The API group of Orlop's own kinds.
pub const ORLOP_GROUP: &str = "orlop.dev";

/// Declares a static for each `NAME = "group" "version" "plural"`.
macro_rules! resources {
    ($($name:ident = $group:literal $version:literal $plural:literal,)+) => {$(
        #[doc = concat!("`", $plural, "` in the group \"", $group, "\"")]
        pub static $name: Gvr = Gvr::new($group, $version, $plural);
    )+};
}

resources! {
    VALIDATING_WEBHOOK_CONFIGURATIONS = "admissionregistration.k8s.io" "v1" "validatingwebhookconfigurations",
    MUTATING_WEBHOOK_CONFIGURATIONS = "admissionregistration.k8s.io" "v1" "mutatingwebhookconfigurations",
    VALIDATING_ADMISSION_POLICIES = "admissionregistration.k8s.io" "v1" "validatingadmissionpolicies",
    VALIDATING_ADMISSION_POLICY_BINDINGS = "admissionregistration.k8s.io" "v1" "validatingadmissionpolicybindings",
    MUTATING_ADMISSION_POLICIES = "admissionregistration.k8s.io" "v1" "mutatingadmissionpolicies",
    CUSTOM_RESOURCE_DEFINITIONS = "apiextensions.k8s.io" "v1" "customresourcedefinitions",
    API_SERVICES = "apiregistration.k8s.io" "v1" "apiservices",
    CONTROLLER_REVISIONS = "apps" "v1" "controllerrevisions",
    DAEMON_SETS = "apps" "v1" "daemonsets",
    DEPLOYMENTS = "apps" "v1" "deployments",
    REPLICA_SETS = "apps" "v1" "replicasets",
    STATEFUL_SETS = "apps" "v1" "statefulsets",
    SELF_SUBJECT_REVIEWS = "authentication.k8s.io" "v1" "selfsubjectreviews",
    TOKEN_REVIEWS = "authentication.k8s.io" "v1" "tokenreviews",
    SELF_SUBJECT_ACCESS_REVIEWS = "authorization.k8s.io" "v1" "selfsubjectaccessreviews",
    SUBJECT_ACCESS_REVIEWS = "authorization.k8s.io" "v1" "subjectaccessreviews",
    HORIZONTAL_POD_AUTOSCALERS = "autoscaling" "v2" "horizontalpodautoscalers",
    CRON_JOBS = "batch" "v1" "cronjobs",
    JOBS = "batch" "v1" "jobs",
    CERTIFICATE_SIGNING_REQUESTS = "certificates.k8s.io" "v1" "certificatesigningrequests",
    LEASES = "coordination.k8s.io" "v1" "leases",
    CONFIG_MAPS = "" "v1" "configmaps",
    ENDPOINTS = "" "v1" "endpoints",
    EVENTS = "" "v1" "events",
    LIMIT_RANGES = "" "v1" "limitranges",
    NAMESPACES = "" "v1" "namespaces",
    NODES = "" "v1" "nodes",
    PERSISTENT_VOLUME_CLAIMS = "" "v1" "persistentvolumeclaims",
    PERSISTENT_VOLUMES = "" "v1" "persistentvolumes",
    PODS = "" "v1" "pods",
    REPLICATION_CONTROLLERS = "" "v1" "replicationcontrollers",
    RESOURCE_QUOTAS = "" "v1" "resourcequotas",
    SECRETS = "" "v1" "secrets",
    SERVICE_ACCOUNTS = "" "v1" "serviceaccounts",
    SERVICES = "" "v1" "services",
    ENDPOINT_SLICES = "discovery.k8s.io" "v1" "endpointslices",
    INGRESS_CLASSES = "networking.k8s.io" "v1" "ingressclasses",
    INGRESSES = "networking.k8s.io" "v1" "ingresses",
    NETWORK_POLICIES = "networking.k8s.io" "v1" "networkpolicies",
    SERVICE_CIDRS = "networking.k8s.io" "v1" "servicecidrs",
    RUNTIME_CLASSES = "node.k8s.io" "v1" "runtimeclasses",
    POD_DISRUPTION_BUDGETS = "policy" "v1" "poddisruptionbudgets",
    CLUSTER_ROLE_BINDINGS = "rbac.authorization.k8s.io" "v1" "clusterrolebindings",
    CLUSTER_ROLES = "rbac.authorization.k8s.io" "v1" "clusterroles",
    ROLE_BINDINGS = "rbac.authorization.k8s.io" "v1" "rolebindings",
    ROLES = "rbac.authorization.k8s.io" "v1" "roles",
    DEVICE_CLASSES = "resource.k8s.io" "v1" "deviceclasses",
    RESOURCE_CLAIM_TEMPLATES = "resource.k8s.io" "v1" "resourceclaimtemplates",
    RESOURCE_CLAIMS = "resource.k8s.io" "v1" "resourceclaims",
    RESOURCE_SLICES = "resource.k8s.io" "v1" "resourceslices",
    PRIORITY_CLASSES = "scheduling.k8s.io" "v1" "priorityclasses",
    CSI_DRIVERS = "storage.k8s.io" "v1" "csidrivers",
    CSI_NODES = "storage.k8s.io" "v1" "csinodes",
    STORAGE_CLASSES = "storage.k8s.io" "v1" "storageclasses",
    VOLUME_ATTACHMENTS = "storage.k8s.io" "v1" "volumeattachments",
}

resources! {
    ADDRESS_POOLS = "orlop.dev" "v1" "addresspools",
    ADVANCE_RESERVATIONS = "orlop.dev" "v1" "advancereservations",
    BATCH_QUEUES = "orlop.dev" "v1" "batchqueues",
    CLUSTER_CIDRS = "orlop.dev" "v1" "clustercidrs",
    INSTANCES = "orlop.dev" "v1" "instances",
    NODE_GROUPS = "orlop.dev" "v1" "nodegroups",
    PLUGIN_CHUNKS = "orlop.dev" "v1" "pluginchunks",
    PLUGIN_POLICIES = "orlop.dev" "v1" "pluginpolicies",
    POLICY_EXCEPTIONS = "orlop.dev" "v1" "policyexceptions",
    PLUGIN_REVISIONS = "orlop.dev" "v1" "pluginrevisions",
    PLUGINS = "orlop.dev" "v1" "plugins",
    QUEUE_USAGES = "orlop.dev" "v1" "queueusages",
    QUEUED_JOBS = "orlop.dev" "v1" "queuedjobs",
    SCHEDULER_PROFILES = "orlop.dev" "v1" "schedulerprofiles",
    SCHEDULING_HISTORIES = "orlop.dev" "v1" "schedulinghistories",
}

resources! {
    CLUSTER_POLICY_REPORTS = "wgpolicyk8s.io" "v1alpha2" "clusterpolicyreports",
    POLICY_REPORTS = "wgpolicyk8s.io" "v1alpha2" "policyreports",
    GATEWAY_CLASSES = "gateway.networking.k8s.io" "v1" "gatewayclasses",
    GATEWAYS = "gateway.networking.k8s.io" "v1" "gateways",
    HTTP_ROUTES = "gateway.networking.k8s.io" "v1" "httproutes",
    REFERENCE_GRANTS = "gateway.networking.k8s.io" "v1beta1" "referencegrants",
    NODE_METRICS = "metrics.k8s.io" "v1beta1" "nodes",
    POD_METRICS = "metrics.k8s.io" "v1beta1" "pods",
}
