// The common built-in resources. Declare any other with `new Resource`.

import { Resource } from "./objects";

/** Every resource, for admission handlers. */
export const ANY = new Resource("*/*", "*", { plural: "*" });

export const ConfigMap = new Resource("v1", "ConfigMap");
export const Endpoints = new Resource("v1", "Endpoints", { plural: "endpoints" });
export const Event = new Resource("v1", "Event");
export const LimitRange = new Resource("v1", "LimitRange");
export const Namespace = new Resource("v1", "Namespace", { clusterScoped: true });
export const Node = new Resource("v1", "Node", { clusterScoped: true });
export const PersistentVolume = new Resource("v1", "PersistentVolume", { clusterScoped: true });
export const PersistentVolumeClaim = new Resource("v1", "PersistentVolumeClaim");
export const Pod = new Resource("v1", "Pod");
export const ReplicationController = new Resource("v1", "ReplicationController");
export const ResourceQuota = new Resource("v1", "ResourceQuota");
export const Secret = new Resource("v1", "Secret");
export const Service = new Resource("v1", "Service");
export const ServiceAccount = new Resource("v1", "ServiceAccount");
export const MutatingWebhookConfiguration = new Resource(
  "admissionregistration.k8s.io/v1",
  "MutatingWebhookConfiguration",
  { clusterScoped: true },
);
export const ValidatingWebhookConfiguration = new Resource(
  "admissionregistration.k8s.io/v1",
  "ValidatingWebhookConfiguration",
  { clusterScoped: true },
);
export const CustomResourceDefinition = new Resource("apiextensions.k8s.io/v1", "CustomResourceDefinition", {
  clusterScoped: true,
});
export const DaemonSet = new Resource("apps/v1", "DaemonSet");
export const Deployment = new Resource("apps/v1", "Deployment");
export const ReplicaSet = new Resource("apps/v1", "ReplicaSet");
export const StatefulSet = new Resource("apps/v1", "StatefulSet");
export const HorizontalPodAutoscaler = new Resource("autoscaling/v2", "HorizontalPodAutoscaler");
export const CronJob = new Resource("batch/v1", "CronJob");
export const Job = new Resource("batch/v1", "Job");
export const CertificateSigningRequest = new Resource("certificates.k8s.io/v1", "CertificateSigningRequest", {
  clusterScoped: true,
});
export const Lease = new Resource("coordination.k8s.io/v1", "Lease");
export const EndpointSlice = new Resource("discovery.k8s.io/v1", "EndpointSlice");
export const Ingress = new Resource("networking.k8s.io/v1", "Ingress");
export const IngressClass = new Resource("networking.k8s.io/v1", "IngressClass", { clusterScoped: true });
export const NetworkPolicy = new Resource("networking.k8s.io/v1", "NetworkPolicy");
export const RuntimeClass = new Resource("node.k8s.io/v1", "RuntimeClass", { clusterScoped: true });
export const PodDisruptionBudget = new Resource("policy/v1", "PodDisruptionBudget");
export const ClusterRole = new Resource("rbac.authorization.k8s.io/v1", "ClusterRole", { clusterScoped: true });
export const ClusterRoleBinding = new Resource("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", {
  clusterScoped: true,
});
export const Role = new Resource("rbac.authorization.k8s.io/v1", "Role");
export const RoleBinding = new Resource("rbac.authorization.k8s.io/v1", "RoleBinding");
export const DeviceClass = new Resource("resource.k8s.io/v1", "DeviceClass", { clusterScoped: true });
export const ResourceClaim = new Resource("resource.k8s.io/v1", "ResourceClaim");
export const ResourceClaimTemplate = new Resource("resource.k8s.io/v1", "ResourceClaimTemplate");
export const ResourceSlice = new Resource("resource.k8s.io/v1", "ResourceSlice", { clusterScoped: true });
export const PriorityClass = new Resource("scheduling.k8s.io/v1", "PriorityClass", { clusterScoped: true });
export const StorageClass = new Resource("storage.k8s.io/v1", "StorageClass", { clusterScoped: true });
