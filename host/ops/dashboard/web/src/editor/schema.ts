// The OpenAPI schema of a position in an object.
import { isMap, isScalar, isSeq, type Node, type Scalar } from "yaml";
import type { Json } from "../api";

/** The source of schemas. */
export interface Types {
  all(): Promise<{ apiVersion: string; kind: string }[]>;
  /** `components.schemas` of the document that has the kind. */
  schemas(apiVersion: string, kind: string): Promise<Json | undefined>;
}

export interface Fault {
  at: Node;
  message: string;
  severity: "error" | "warning";
}

export class Schema {
  readonly node: Json;

  constructor(
    node: Json,
    private readonly all: Json,
  ) {
    const reference = node.$ref ?? node.allOf?.[0]?.$ref;
    this.node = reference ? { ...all[reference.split("/").at(-1)], ...node } : node;
  }

  static async of(types: Types, apiVersion: string, kind: string) {
    const all = await types.schemas(apiVersion, kind);
    const isIt = (gvk: Json) => gvk.kind === kind && [gvk.group, gvk.version].filter(Boolean).join("/") === apiVersion;
    const found = Object.values<Json>(all ?? {}).find((node) => node["x-kubernetes-group-version-kind"]?.some(isIt));
    return found ? new Schema(found, all) : undefined;
  }

  /** The schema of a list's items, or this schema if it is not a list. */
  get item(): Schema {
    return this.node.items ? new Schema(this.node.items, this.all) : this;
  }

  get fields(): string[] {
    return Object.keys(this.node.properties ?? {});
  }

  field(name: string) {
    const node = this.fields.includes(name) ? this.node.properties[name] : this.node.additionalProperties;
    return typeof node === "object" ? new Schema(node, this.all) : undefined;
  }

  /** Empty if any type is allowed. */
  get types(): string[] {
    const { type, format, oneOf } = this.node;
    if (format === "int-or-string" || this.node["x-kubernetes-int-or-string"]) return ["integer", "string"];
    return type ? [type] : (oneOf ?? []).flatMap((one: Json) => one.type ?? []);
  }

  /** Errors about the whole value are shown at `name`. */
  *faults(value: unknown, name: Node): Generator<Fault> {
    const error = (at: Node, message: string): Fault => ({ at, message, severity: "error" });
    const is = typeOf(value);
    if (!is) return;
    if (this.types.length && !this.types.includes(is) && !(is === "integer" && this.types.includes("number"))) {
      const hint = isScalar(value) && this.types.includes("string") ? "; put it in quotes" : "";
      return yield error(isScalar(value) ? value : name, `${this.types.join(" or ")} expected, not ${is}${hint}`);
    }
    if (isScalar(value) && this.node.enum?.includes(value.value) === false)
      yield error(value, `one of ${this.node.enum.join(", ")} expected`);
    if (isSeq(value) && this.node.items) for (const item of value.items) yield* this.item.faults(item, item as Node);
    if (!isMap(value)) return;
    const isClosed =
      this.fields.length && !this.node.additionalProperties && !this.node["x-kubernetes-preserve-unknown-fields"];
    let isMerged = false;
    for (const pair of value.items) {
      const key = pair.key as Scalar;
      const field = this.field(String(key?.value));
      if (key?.source === "<<") isMerged = true;
      else if (field) yield* field.faults(pair.value, key);
      else if (isClosed && key) yield error(key, `unknown field “${key.source}”`);
    }
    for (const required of isMerged ? [] : (this.node.required ?? []))
      if (!value.has(required)) yield { at: name, message: `“${required}” is missing`, severity: "warning" };
  }
}

/** Undefined for null and for aliases, which match any type. */
function typeOf(node: unknown) {
  if (isMap(node)) return "object";
  if (isSeq(node)) return "array";
  if (isScalar(node) && node.value !== null) return Number.isInteger(node.value) ? "integer" : typeof node.value;
}
