// Resource quantities: parsing, display, and a pod's effective requests and limits.
import type { Json } from "./api";

/** Cores, bytes or units, by resource name. */
export type Amounts = Record<string, number>;

const DECIMAL = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/** Returns NaN if the text is not a quantity. */
export function quantity(text: unknown) {
  const [, digits, suffix = ""] =
    String(text).match(/^([+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?)([KMGTPE]i|[numkMGTPE])?$/) ?? [];
  return +digits * (suffix.length > 1 ? 1024 ** BINARY.indexOf(suffix) : 1000 ** (DECIMAL.indexOf(suffix) - 3));
}

export const amounts = (list?: Json): Amounts =>
  Object.fromEntries(Object.entries(list ?? {}).map(([name, text]) => [name, quantity(text)]));

/** Formats an amount of a resource, or of a quota's entry such as `requests.cpu`. */
export function amountText(resource: string, value: number) {
  const short = (n: number) => n.toLocaleString("en", { maximumFractionDigits: n >= 100 ? 0 : n >= 10 ? 1 : 2 });
  if (/^(\w+\.)?cpu$/.test(resource) && value > 0 && value < 1) return `${Math.ceil(value * 1000 - 1e-6)}m`;
  if (resource === GPU_FRACTION) return value.toLocaleString("en");
  if (!/(memory|storage|hugepages-\w+)$/.test(resource) || /^count\//.test(resource)) return short(value);
  const power = Math.min(6, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return short(value / 1024 ** power) + BINARY[power];
}

function merged(combine: (a: number, b: number) => number, lists: Amounts[]) {
  const result: Amounts = {};
  for (const list of lists) for (const name in list) result[name] = combine(result[name] ?? 0, list[name]);
  return result;
}

export const sum = (...lists: Amounts[]) => merged((a, b) => a + b, lists);

/** The same rule as `pod_requests` and `pod_limits` in `host/shared/machinery`. */
export function podAmounts(spec: Json, field: "requests" | "limits") {
  const of = (owner: Json) => amounts(owner.resources?.[field]);
  let [sidecars, peak]: Amounts[] = [{}, {}];
  for (const container of spec.initContainers ?? []) {
    const running = sum(sidecars, of(container));
    if (container.restartPolicy === "Always") sidecars = running;
    peak = merged(Math.max, [peak, running]);
  }
  const total = { ...merged(Math.max, [peak, sum(sidecars, ...spec.containers.map(of))]), ...of(spec) };
  const overhead = Object.entries(amounts(spec.overhead)).filter(([name]) => field === "requests" || total[name]);
  return sum(total, Object.fromEntries(overhead));
}

/** The label with which a pod requests a part of a GPU from the GpuPacking plugin. It is shown like a resource. */
export const GPU_FRACTION = "orlop.dev/gpu-fraction";

export function podRequests({ metadata, spec }: Json) {
  const fraction = metadata.labels?.[GPU_FRACTION];
  return sum(podAmounts(spec, "requests"), /^0\.\d+$/.test(fraction) ? { [GPU_FRACTION]: +fraction } : {});
}

/** Whether it is an extended resource, such as `nvidia.com/gpu`. */
export const isExtended = (name: string) => name.includes("/") && !name.includes("kubernetes.io/");

/** The resources in the lists: CPU and memory, then extended resources, then the others. */
export function resourceNames(...lists: (Amounts | undefined)[]) {
  const names = [...new Set(lists.flatMap((list = {}) => Object.keys(list).filter((name) => list[name])))].sort();
  return [...new Set(["cpu", "memory", ...names.filter(isExtended), ...names])];
}

const TITLES = new Map(Object.entries({ cpu: "CPU", memory: "Memory", pods: "Pods", [GPU_FRACTION]: "GPU fractions" }));

export const resourceTitle = (name: string) => TITLES.get(name) ?? name;
