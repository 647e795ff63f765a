// Decodes the scheduler's node table. The numbers of columns and dictionaries are those of `scheduler.wit`.

const RESOURCES = ["cpu", "memory", "ephemeral-storage", "pods"];
export const COLUMNS = ["node.name", "node.labels", "node.taints", "node.unschedulable"];
export const RESOURCE_COLUMNS = [
  ...RESOURCES.flatMap((name) => [`allocatable.${name}`, `requested.${name}`]),
  "extended",
];

const COLUMN = { allocatable: 1, requested: 5, name: 32, unschedulable: 33, taints: 34, extended: 256 };
const DICTIONARY = { names: 1, labels: 2, taintSets: 3, extendedNames: 7 };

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

/** Milli-CPU, bytes or units by resource name, and 0 for any other name. Requires `resources: true`. */
export type Amounts = Readonly<Record<string, number>>;

export interface Node {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly taints: readonly Taint[];
  readonly unschedulable: boolean;
  readonly allocatable: Amounts;
  /** The sum of the requests of the pods on the node. */
  readonly requested: Amounts;
}

/** Returns a prototype that computes the amount of every absent resource. */
function fallback(amount: () => number): Amounts {
  const isResource = (key: string | symbol) => typeof key === "string" && key !== "toJSON" && !(key in {});
  return new Proxy({}, { get: (target, key) => (isResource(key) ? amount() : Reflect.get(target, key)) });
}

const ZEROS = fallback(() => 0);
export const UNDECLARED = fallback(() => {
  throw new Error("resources are not declared: add `resources: true`");
});

export const withZeros = (amounts: Record<string, number>): Amounts => Object.setPrototypeOf(amounts, ZEROS);

function parseEntry(dictionary: number, text: string): unknown {
  if (dictionary === DICTIONARY.labels) return text.split(/=(.*)/s, 2);
  if (dictionary === DICTIONARY.taintSets) return JSON.parse(text).map((taint: object) => ({ value: "", ...taint }));
  return text;
}

export class NodeTable {
  private slots: (Node | undefined)[] = [];
  private dictionaries: Record<number, any[]> = {};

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
      for (const [i, text] of entries.entries()) dictionaries[dictionary][first + i] = parseEntry(dictionary, text);
    }

    const columns = Object.fromEntries([...delta.s64Columns, ...delta.u32Columns].map((c) => [c.column, c.values]));
    const [labels] = delta.listColumns;
    return delta.rows.map((_, i) => {
      const entries = labels.values.slice(labels.offsets[i], labels.offsets[i + 1]);
      return {
        name: dictionaries[DICTIONARY.names]?.[columns[COLUMN.name][i]] ?? "",
        labels: Object.fromEntries(entries.map((entry) => dictionaries[DICTIONARY.labels][entry])),
        taints: dictionaries[DICTIONARY.taintSets]?.[columns[COLUMN.taints][i]] ?? [],
        unschedulable: columns[COLUMN.unschedulable][i] === 1,
        allocatable: this.amounts(columns, COLUMN.allocatable, COLUMN.extended, i),
        requested: this.amounts(columns, COLUMN.requested, COLUMN.extended + 1, i),
      };
    });
  }

  private amounts(columns: Record<number, number[]>, first: number, firstExtended: number, i: number): Amounts {
    if (!columns[first]) return UNDECLARED;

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
