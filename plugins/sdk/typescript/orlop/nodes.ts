// Decodes the scheduler's node table. The numbers of columns and dictionaries are those of `scheduler.wit`.

import { type Amounts, withZeros } from "./amounts";
import { violation } from "./evaluation";
import { type Pod, undeclaredResources } from "./pods";
import type { Json } from "./values";

const RESOURCES = ["cpu", "memory", "ephemeral-storage", "pods"];
export const COLUMNS = ["node.name", "node.labels", "node.taints", "node.unschedulable"];
export const RESOURCE_COLUMNS = [
  ...RESOURCES.flatMap((name) => [`allocatable.${name}`, `requested.${name}`]),
  "extended",
];

const COLUMN = {
  allocatable: 1,
  requested: 5,
  name: 32,
  unschedulable: 33,
  taints: 34,
  labels: 64,
  pods: 68,
  extended: 256,
};
const DICTIONARY = { names: 1, labels: 2, taintSets: 3, extendedNames: 7, placedPods: 8 };

interface Column {
  column: number;
  values: number[];
}

/**
 * `live` is not used, because the engine rounds its 64-bit words. An empty slot therefore looks like the first node
 * without labels or resources. The host ignores the results for such slots.
 */
export interface Delta {
  full: boolean;
  slots: number;
  rows: number[];
  dictionaries: { dictionary: number; first: number; entries: string[] }[];
  s64Columns: Column[];
  u32Columns: Column[];
  listColumns: (Column & { offsets: number[] })[];
}

export interface Taint {
  key: string;
  value: string;
  effect: "NoSchedule" | "PreferNoSchedule" | "NoExecute";
}

export interface Node {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly taints: readonly Taint[];
  readonly unschedulable: boolean;
  readonly allocatable: Amounts;
  /** The sum of the requests of the pods on the node. */
  readonly requested: Amounts;
  /** The pods on the node, including those that are not bound yet. Requires `placedPodFields`. */
  readonly pods: readonly Pod[];
}

/** The prototype of nodes, for what they do not have. */
const UNAVAILABLE = {};

function refuse(keys: string[], error: (key: string) => Error): void {
  for (const key of keys) {
    const get = () => {
      throw error(key);
    };
    Object.defineProperty(UNAVAILABLE, key, { get });
  }
}

refuse(["allocatable", "requested"], undeclaredResources);
refuse(["pods"], () => violation("`node.pods` is not declared: add `placedPodFields`"));
refuse(["metadata", "annotations", "spec", "status"], (key) =>
  violation(`a node has no \`${key}\`: for its object, use \`ctx.get(kinds.Node, node.name)\``),
);

function parseEntry(dictionary: number, text: string, decodePod: (values: Json) => Pod): unknown {
  if (dictionary === DICTIONARY.placedPods) return decodePod(JSON.parse(text));
  if (dictionary === DICTIONARY.labels) return text.split(/=(.*)/s, 2);
  if (dictionary === DICTIONARY.taintSets) return JSON.parse(text).map((taint: object) => ({ value: "", ...taint }));
  return text;
}

export class NodeTable {
  private slots: (Node | undefined)[] = [];
  private dictionaries: Record<number, any[]> = {};

  constructor(private readonly decodePod: (values: Json) => Pod) {}

  select(rows: number[]): (Node | undefined)[] {
    return rows.length ? rows.map((row) => this.slots[row]) : this.slots;
  }

  sync(delta: Delta): void {
    if (delta.full) {
      this.slots = [];
      this.dictionaries = {};
    }

    while (this.slots.length < delta.slots) this.slots.push(undefined);
    for (const [i, node] of this.decode(delta).entries()) this.slots[delta.rows[i]] = node;
  }

  /** Keeps the new dictionary entries, and returns the rows without storing them. */
  decode(delta: Delta): Node[] {
    const { dictionaries } = this;
    for (const { dictionary, first, entries } of delta.dictionaries) {
      dictionaries[dictionary] ??= [];
      for (const [i, text] of entries.entries())
        dictionaries[dictionary][first + i] = parseEntry(dictionary, text, this.decodePod);
    }

    const columns = Object.fromEntries([...delta.s64Columns, ...delta.u32Columns].map((c) => [c.column, c.values]));
    const [labels, pods] = [COLUMN.labels, COLUMN.pods].map((n) => delta.listColumns.find((c) => c.column === n));
    return delta.rows.map((_, i) => {
      const node: Json = {
        name: dictionaries[DICTIONARY.names]?.[columns[COLUMN.name][i]] ?? "",
        labels: Object.fromEntries(this.entries(DICTIONARY.labels, labels!, i)),
        taints: dictionaries[DICTIONARY.taintSets]?.[columns[COLUMN.taints][i]] ?? [],
        unschedulable: columns[COLUMN.unschedulable][i] === 1,
      };
      if (columns[COLUMN.allocatable]) {
        node.allocatable = this.amounts(columns, COLUMN.allocatable, COLUMN.extended, i);
        node.requested = this.amounts(columns, COLUMN.requested, COLUMN.extended + 1, i);
      }
      if (pods) node.pods = this.entries(DICTIONARY.placedPods, pods, i);
      return Object.setPrototypeOf(node, UNAVAILABLE);
    });
  }

  private entries(dictionary: number, { values, offsets }: Delta["listColumns"][number], i: number): any[] {
    const entries = this.dictionaries[dictionary];
    return Array.from(values.slice(offsets[i], offsets[i + 1]), (entry) => entries[entry]);
  }

  private amounts(columns: Record<number, number[]>, first: number, firstExtended: number, i: number): Amounts {
    const amounts: Record<string, number> = {};
    for (let k = 0; k < RESOURCES.length; k++) amounts[RESOURCES[k]] = columns[first + k][i];

    const names = this.dictionaries[DICTIONARY.extendedNames] ?? [];
    for (let k = 0; k < names.length; k++) {
      const amount = columns[firstExtended + 2 * k]?.[i];
      if (amount) amounts[names[k]] = amount;
    }
    return withZeros(amounts);
  }
}
