// The allocatable, requested and used resources of nodes and pods.
import { call, hasCode, type Json } from "../api";
import { continueAfter, keyOf, useAnswer, useLatest, type Selection } from "../live";
import {
  amounts,
  amountText,
  GPU_FRACTION,
  isExtended,
  podAmounts,
  podRequests,
  resourceNames,
  resourceTitle,
  sum,
  type Amounts,
} from "../quantity";
import { isKnown, known, pathOf, type Resource } from "../resources";
import type { Allocation } from "../responses";
import { Card, None, Problem, Table } from "../ui";
import type { Column } from "./list";

/** The interval at which usage is requested, in milliseconds. */
const INTERVAL = 10_000;
const MEASURED = ["cpu", "memory"];
/** A list without names, which selects only the total. */
const NO_NODES = ",";

/** An amount, with a bar for its share of `of`. */
export function Meter({ name, value, of, isBare }: { name: string; value?: number; of?: number; isBare?: boolean }) {
  if (value === undefined) return <None />;
  if (of === undefined) return <>{amountText(name, value)}</>;
  const percent = value && Math.round((100 * value) / of);
  return (
    <span
      class={`score ${percent >= 90 ? "full" : ""}`}
      style={{ "--score": `${Math.min(100, percent)}%` }}
      title={of ? `${percent} % of ${amountText(name, of)}` : undefined}>
      {amountText(name, value)}
      {!isBare && <span class="muted"> / {amountText(name, of)}</span>}
    </span>
  );
}

const metricsOf = (resource: Resource) => ({ ...resource, group: "metrics.k8s.io", version: "v1beta1" });
const usageOf = (metrics: Json) => sum(...(metrics.containers ?? [metrics]).map(({ usage }: Json) => amounts(usage)));

/** The metrics of one object. There are none until it has run for a while. */
const getMetrics = (resource: Resource, { namespace, name }: Json, signal: AbortSignal) =>
  call(pathOf(metricsOf(resource), namespace, name), { signal }).catch((error) => {
    if (!hasCode(error, 404)) throw error;
  });

export const useMetrics = (resource: Resource, { metadata: { namespace, name } }: Json) =>
  useLatest(
    () => ({ namespace, name }),
    INTERVAL,
    (metadata, signal) => getMetrics(resource, metadata, signal),
  );

/** The sums of the nodes in a comma-separated list, or `*`. The value is null while the server is counting. */
const useAllocation = (nodes: () => string | undefined) =>
  useLatest(nodes, 3000, (nodes, signal) => call<Allocation | null>("api/overview", { query: { nodes }, signal }));

/** The objects whose amounts a list needs. */
export interface Wanted {
  /** Set if one request for this selection is cheaper than one for each visible object. */
  selection?: Selection;
  visible: { namespace?: string; name: string }[];
  /** Whether the list is sorted by an amount. */
  isSorted: boolean;
}

async function getUsage(resource: Resource, { selection, visible }: Wanted, signal: AbortSignal) {
  const each = () => Promise.all(visible.map((metadata) => getMetrics(resource, metadata, signal)));
  const list = ({ namespace, labels, fields, limit, after }: Selection) =>
    call(pathOf(metricsOf(resource), namespace), {
      query: { labelSelector: labels, fieldSelector: fields, limit, continue: continueAfter(after) },
      signal,
    }).then(
      (list) => list.items,
      // metrics-server supports few field selectors.
      (error) => (hasCode(error, 400) ? each() : Promise.reject(error)),
    );
  const all: Json[] = await (selection ? list(selection) : each());
  return new Map(all.filter(Boolean).map((metrics) => [keyOf(metrics), usageOf(metrics)]));
}

/** What a list keeps of a pod. */
export const podDigest = (pod: Json) => ({ requests: podRequests(pod) });

/** The resource columns of a list of nodes or pods. `wanted` is read when the data is requested. */
export function useAmountColumns(resource: Resource, items: Json[], wanted: () => Wanted | undefined) {
  const [arePods, areNodes] = [isKnown(resource, "pods"), isKnown(resource, "nodes")];
  const usage = useLatest(
    () => {
      const now = arePods || areNodes ? wanted() : undefined;
      // A response can change which rows are visible, and that must not cause another request.
      return now?.isSorted && now.selection && !now.selection.fields ? { ...now, visible: [] } : now;
    },
    INTERVAL,
    (wanted, signal) => getUsage(resource, wanted, signal),
  );
  const allocation = useAllocation(() => {
    const now = areNodes ? wanted() : undefined;
    return now && (now.isSorted ? "*" : now.visible.map(({ name }) => name).join() || NO_NODES);
  });
  const { total, nodes = {}, seesPods } = allocation.value ?? {};
  const sums = (item: Json) => (arePods ? item : nodes[item.metadata.name]);
  const column = (name: string, what: "requested" | "used" | "allocatable"): Column => {
    const of = (item: Json): number | undefined => sums(item)?.allocatable?.[name];
    const value = (item: Json): number | undefined =>
      what === "used"
        ? usage.value?.get(keyOf(item))?.[name]
        : what === "allocatable"
          ? of(item)
          : (sums(item)?.requests?.[name] ?? (of(item) ? 0 : undefined));
    const isShare = areNodes && what !== "allocatable" && name !== GPU_FRACTION;
    return {
      name: MEASURED.includes(name) || what === "allocatable" ? `${resourceTitle(name)} ${what}` : resourceTitle(name),
      isAmount: true,
      value: (item) =>
        isShare ? (value(item) === undefined || !of(item) ? null : value(item)! / of(item)!) : value(item),
      cell: (item) => (
        <Meter name={name} value={value(item)} of={isShare ? of(item) : undefined} isBare={what === "used"} />
      ),
    };
  };
  const requested = areNodes && seesPods === false ? "allocatable" : "requested";
  const extended = new Set(Object.keys({ ...total?.allocatable, ...total?.requests }));
  if (arePods) for (const { requests } of items) for (const name in requests) extended.add(name);
  const columns = [
    ...MEASURED.flatMap((name) => [column(name, requested), column(name, "used")]),
    ...[...[...extended].filter(isExtended).sort(), ...(areNodes ? ["pods"] : [])].map((name) =>
      column(name, requested),
    ),
  ];
  return {
    columns: arePods || areNodes ? columns : [],
    /** Changes whenever an amount does. */
    versions: [usage.value, allocation.value],
    note: usageNote(usage.error),
  };
}

const usageNote = (error?: Error) =>
  error && (
    <p class="muted">
      {hasCode(error, 403)
        ? "To see usage, you need permission to read metrics.k8s.io."
        : `Usage is not available: ${error.message}`}
    </p>
  );

/** The requested share of all nodes' resources. */
export function ClusterResources() {
  const { total, seesPods } = useAllocation(() => NO_NODES).value ?? {};
  if (!seesPods || !total?.allocatable) return null;
  const names = resourceNames(total.allocatable, total.requests).filter(
    (name) => MEASURED.includes(name) || isExtended(name),
  );
  return (
    <section class="card totals" aria-label="Requested on all nodes">
      {[...names, "pods"].map((name) => (
        <div>
          <span class="muted">
            {resourceTitle(name)} {name !== "pods" && "requested"}
          </span>
          <Meter name={name} value={total.requests?.[name] ?? 0} of={total.allocatable?.[name]} />
        </div>
      ))}
    </section>
  );
}

export function NodeResources({ node }: { node: Json }) {
  const [allocation, metrics] = [useAllocation(() => node.metadata.name), useMetrics(known("nodes"), node)];
  const [allocatable, capacity] = [amounts(node.status?.allocatable), amounts(node.status?.capacity)];
  const used: Amounts = metrics.value ? usageOf(metrics.value) : {};
  const { nodes, seesPods } = allocation.value ?? {};
  const { requests = {}, limits = {} } = nodes?.[node.metadata.name] ?? {};
  return (
    <Card title="Resources">
      <Problem error={allocation.error} />
      <Table label="Resources" heads={["Resource", "Requested", "Used", "Limits", "Allocatable", "Capacity"]}>
        {resourceNames(capacity, allocatable, requests).map((name) => (
          <tr>
            <th scope="row">{resourceTitle(name)}</th>
            <td>
              <Meter name={name} value={seesPods ? (requests[name] ?? 0) : undefined} of={allocatable[name]} />
            </td>
            <td>
              <Meter name={name} value={used[name]} of={allocatable[name]} />
            </td>
            {[limits, allocatable, capacity].map((list) => (
              <td>
                <Meter name={name} value={list[name]} />
              </td>
            ))}
          </tr>
        ))}
      </Table>
      {seesPods === false && (
        <p class="muted">To see requests, you need permission to list the pods of all namespaces.</p>
      )}
      {usageNote(metrics.error)}
    </Card>
  );
}

export function PodResources({ pod, metrics }: { pod: Json; metrics: { value?: Json; error?: Error } }) {
  const { spec } = pod;
  const [requests, limits] = [podRequests(pod), podAmounts(spec, "limits")];
  const used: Amounts = metrics.value ? usageOf(metrics.value) : {};
  // The column is omitted if the user cannot read the node.
  const node = useAnswer([spec.nodeName], async (signal) =>
    spec.nodeName ? call(pathOf(known("nodes"), "", spec.nodeName), { signal }) : undefined,
  ).value;
  // A container without a limit leaves the whole pod without one.
  const isLimited = (name: string) =>
    spec.resources?.limits?.[name] || spec.containers.every(({ resources }: Json) => resources?.limits?.[name]);
  const heads = ["Resource", "Requested", "Used", "Limit", ...(node ? ["Allocatable on the node"] : [])];
  return (
    <Card title="Resources">
      <Table label="Resources" heads={heads}>
        {resourceNames(requests, limits).map((name) => {
          const limit = !MEASURED.includes(name) || isLimited(name) ? limits[name] : undefined;
          return (
            <tr>
              <th scope="row">{resourceTitle(name)}</th>
              <td>
                <Meter name={name} value={requests[name]} />
              </td>
              <td>
                <Meter name={name} value={used[name]} of={limit || undefined} />
              </td>
              {[limit, ...(node ? [amounts(node.status?.allocatable)[name]] : [])].map((value) => (
                <td>
                  <Meter name={name} value={value} />
                </td>
              ))}
            </tr>
          );
        })}
      </Table>
      {usageNote(metrics.error)}
    </Card>
  );
}
