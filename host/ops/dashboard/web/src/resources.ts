// The types of the API, their paths, and the URLs of their pages.
import { call, withQuery, type Json, type Query } from "./api";

export interface Resource {
  group: string;
  version: string;
  name: string;
  kind: string;
  namespaced: boolean;
  title: string;
  /** True if this is not the group's preferred version. */
  isOther?: boolean;
}

function of(path: string, kind: string, title: string, namespaced = true): Resource {
  const [name, version, group = ""] = path.split("/").reverse();
  return { group, version, name, kind, title, namespaced };
}

/** Built-in types, which need no discovery request. */
export const MENU: Record<string, Resource[]> = {
  Workloads: [
    of("v1/pods", "Pod", "Pods"),
    of("apps/v1/deployments", "Deployment", "Deployments"),
    of("apps/v1/statefulsets", "StatefulSet", "StatefulSets"),
    of("apps/v1/daemonsets", "DaemonSet", "DaemonSets"),
    of("batch/v1/jobs", "Job", "Jobs"),
    of("batch/v1/cronjobs", "CronJob", "CronJobs"),
  ],
  Network: [of("v1/services", "Service", "Services"), of("networking.k8s.io/v1/ingresses", "Ingress", "Ingresses")],
  Data: [
    of("v1/persistentvolumeclaims", "PersistentVolumeClaim", "Volume claims"),
    of("v1/persistentvolumes", "PersistentVolume", "Volumes", false),
    of("v1/configmaps", "ConfigMap", "ConfigMaps"),
    of("v1/secrets", "Secret", "Secrets"),
  ],
  Cluster: [
    of("v1/nodes", "Node", "Nodes", false),
    of("orlop.dev/v1/plugins", "Plugin", "Plugins", false),
    of("v1/events", "Event", "Events"),
    of("v1/namespaces", "Namespace", "Namespaces", false),
    of("v1/resourcequotas", "ResourceQuota", "Quotas"),
  ],
};

const KNOWN = [
  ...Object.values(MENU).flat(),
  of("v1/limitranges", "LimitRange", "LimitRanges"),
  of("apps/v1/replicasets", "ReplicaSet", "ReplicaSets"),
  of("apps/v1/controllerrevisions", "ControllerRevision", "ControllerRevisions"),
  of("orlop.dev/v1/queuedjobs", "QueuedJob", "QueuedJobs"),
  of("orlop.dev/v1/pluginrevisions", "PluginRevision", "PluginRevisions", false),
];

export const known = (name: string) => KNOWN.find((resource) => resource.name === name)!;
export const isKnown = (resource: Resource, ...names: string[]) =>
  names.some((name) => name === resource.name && known(name).group === resource.group);
export const apiVersion = ({ group, version }: Resource) => (group ? `${group}/${version}` : version);

let discovered: { at: number; all: Promise<Resource[]> } | undefined;

/** All listable resources, from a cache of the given maximum age in milliseconds. */
export function discover(age = 10_000) {
  if (discovered && Date.now() - discovered.at < age) return discovered.all;
  const accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
  const ofGroup = ({ metadata, versions = [] }: Json): Resource[] =>
    versions.flatMap(({ version, resources = [] }: Json, at: number) =>
      resources
        .filter((r: Json) => r.verbs?.includes("list"))
        .map((r: Json) => ({
          group: metadata?.name ?? "",
          version,
          name: r.resource,
          kind: r.responseKind.kind,
          title: r.responseKind.kind + r.resource.slice(r.responseKind.kind.length),
          namespaced: r.scope === "Namespaced",
          isOther: versions.slice(0, at).some((v: Json) => v.resources?.some((o: Json) => o.resource === r.resource)),
        }))
        .map((r: Resource) => (r.title.toLowerCase() === r.name ? r : { ...r, title: r.kind })),
    );
  const lists = Promise.all(["/api", "/apis"].map((path) => call(path, { accept })));
  discovered = { at: Date.now(), all: lists.then((lists) => lists.flatMap((list) => list.items).flatMap(ofGroup)) };
  return discovered.all;
}

export async function find(is: (resource: Resource) => boolean) {
  return KNOWN.find(is) ?? (await discover()).find(is) ?? (await discover(0)).find(is);
}

export const ofKind = (version: string, kind: string) => find((r) => apiVersion(r) === version && r.kind === kind);

/** Names come from untrusted URLs, and must not change the request's path. */
function segment(name: string) {
  if (/^\.\.?$|[/%]/.test(name)) throw new Error(`“${name}” is not a valid name.`);
  return encodeURIComponent(name);
}

export const root = (resource: Resource) => `/${resource.group ? "apis" : "api"}/${apiVersion(resource)}`;

export function pathOf(resource: Resource, namespace = "", name = "") {
  const scope = resource.namespaced && namespace ? `/namespaces/${segment(namespace)}` : "";
  return `${root(resource)}${scope}/${resource.name}${name && `/${segment(name)}`}`;
}

export const pathOfObject = (resource: Resource, { metadata }: Json) =>
  pathOf(resource, metadata.namespace, metadata.name);

type Named = Pick<Resource, "group" | "name">;

export const listPage = ({ group, name }: Named, query?: Query) => withQuery(`#/${group || "core"}/${name}`, query);

export const objectPage = (resource: Named, { namespace, name }: Json, tab = "") =>
  `${listPage(resource)}/${namespace || "-"}/${encodeURIComponent(name)}${tab && `/${tab}`}`;

/** The Queues page, with the explanation of a QueuedJob. */
export const planPage = (namespace: string, job: string) =>
  withQuery("#/queues", { namespace, job: `${namespace}/${job}` });

/** The page of the object that an Event or an owner reference refers to. */
export const referencePage = ({ apiVersion = "v1", kind, name, namespace }: Json) =>
  withQuery("#/find", { apiVersion, kind, name, namespace });

/** Formats a label selector for a query string. */
export function selectorText(selector: Json = {}) {
  const pairs = (labels: Json = {}) => Object.entries(labels).map(([key, value]) => `${key}=${value}`);
  if (Object.values(selector).every((value) => typeof value === "string")) return pairs(selector).join(",");
  const expression = ({ key, operator, values }: Json) =>
    ({ Exists: key, DoesNotExist: `!${key}` })[operator as string] ?? `${key} ${operator.toLowerCase()} (${values})`;
  return [...pairs(selector.matchLabels), ...(selector.matchExpressions ?? []).map(expression)].join(",");
}
