"""The common built-in resources. Declare any other with `Resource`."""

from ._objects import Resource

# Every resource, for admission handlers.
ANY = Resource("*/*", "*", plural="*")

ConfigMap = Resource("v1", "ConfigMap")
Endpoints = Resource("v1", "Endpoints", plural="endpoints")
Event = Resource("v1", "Event")
LimitRange = Resource("v1", "LimitRange")
Namespace = Resource("v1", "Namespace", cluster_scoped=True)
Node = Resource("v1", "Node", cluster_scoped=True)
PersistentVolume = Resource("v1", "PersistentVolume", cluster_scoped=True)
PersistentVolumeClaim = Resource("v1", "PersistentVolumeClaim")
Pod = Resource("v1", "Pod")
ReplicationController = Resource("v1", "ReplicationController")
ResourceQuota = Resource("v1", "ResourceQuota")
Secret = Resource("v1", "Secret")
Service = Resource("v1", "Service")
ServiceAccount = Resource("v1", "ServiceAccount")
MutatingWebhookConfiguration = Resource(
    "admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", cluster_scoped=True
)
ValidatingWebhookConfiguration = Resource(
    "admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", cluster_scoped=True
)
CustomResourceDefinition = Resource("apiextensions.k8s.io/v1", "CustomResourceDefinition", cluster_scoped=True)
DaemonSet = Resource("apps/v1", "DaemonSet")
Deployment = Resource("apps/v1", "Deployment")
ReplicaSet = Resource("apps/v1", "ReplicaSet")
StatefulSet = Resource("apps/v1", "StatefulSet")
HorizontalPodAutoscaler = Resource("autoscaling/v2", "HorizontalPodAutoscaler")
CronJob = Resource("batch/v1", "CronJob")
Job = Resource("batch/v1", "Job")
CertificateSigningRequest = Resource("certificates.k8s.io/v1", "CertificateSigningRequest", cluster_scoped=True)
Lease = Resource("coordination.k8s.io/v1", "Lease")
EndpointSlice = Resource("discovery.k8s.io/v1", "EndpointSlice")
Ingress = Resource("networking.k8s.io/v1", "Ingress")
IngressClass = Resource("networking.k8s.io/v1", "IngressClass", cluster_scoped=True)
NetworkPolicy = Resource("networking.k8s.io/v1", "NetworkPolicy")
RuntimeClass = Resource("node.k8s.io/v1", "RuntimeClass", cluster_scoped=True)
PodDisruptionBudget = Resource("policy/v1", "PodDisruptionBudget")
ClusterRole = Resource("rbac.authorization.k8s.io/v1", "ClusterRole", cluster_scoped=True)
ClusterRoleBinding = Resource("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", cluster_scoped=True)
Role = Resource("rbac.authorization.k8s.io/v1", "Role")
RoleBinding = Resource("rbac.authorization.k8s.io/v1", "RoleBinding")
DeviceClass = Resource("resource.k8s.io/v1", "DeviceClass", cluster_scoped=True)
ResourceClaim = Resource("resource.k8s.io/v1", "ResourceClaim")
ResourceClaimTemplate = Resource("resource.k8s.io/v1", "ResourceClaimTemplate")
ResourceSlice = Resource("resource.k8s.io/v1", "ResourceSlice", cluster_scoped=True)
PriorityClass = Resource("scheduling.k8s.io/v1", "PriorityClass", cluster_scoped=True)
StorageClass = Resource("storage.k8s.io/v1", "StorageClass", cluster_scoped=True)
