// Describes a configuration once, for its TypeScript type, the manifest's `configSchema` and its defaults.

import { PluginError } from "./errors";
import { checkOptions, compact, type Json, mapValues, parseDuration } from "./values";

export class Schema<T> {
  constructor(
    readonly json: Json,
    /** Converts a value that the host has validated against `json`. */
    readonly load: (value: any) => T = (value) => value,
    readonly isRequired = true,
  ) {}

  default(fallback: T): Schema<T> {
    return new Schema(this.json, (value) => (value === undefined ? fallback : this.load(value)), false);
  }

  optional(): Schema<T | undefined> {
    return new Schema<T | undefined>(this.json, this.load).default(undefined);
  }
}

export type Fields<T> = { [key in keyof T]: Schema<T[key]> };

function object<T>(fields: Fields<T>): Schema<T> {
  const all: Record<string, Schema<unknown>> = fields;
  const required = Object.keys(all).filter((key) => all[key].isRequired);
  const properties = mapValues(all, (field, key) => {
    if (field instanceof Schema) return field.json;
    throw new TypeError(`the setting ${key} must be a schema, such as schema.string()`);
  });

  return new Schema({ type: "object", additionalProperties: false, properties, ...compact({ required }) }, (values) => {
    // The host does not validate the arguments in a scheduler profile.
    checkOptions(values, ...Object.keys(all));
    const missing = required.find((key) => values[key] === undefined);
    if (missing) throw new PluginError(`the setting ${missing} is required`);

    return mapValues(all, (field, key) => field.load(values[key])) as T;
  });
}

export const schema = {
  string: () => new Schema<string>({ type: "string" }),
  integer: () => new Schema<number>({ type: "integer" }),
  number: () => new Schema<number>({ type: "number" }),
  boolean: () => new Schema<boolean>({ type: "boolean" }),
  any: () => new Schema<any>({}),
  /** The operator writes `1h30m`, and the plugin receives milliseconds. */
  duration: () => new Schema({ type: "string" }, parseDuration),
  enum: <const T extends string[]>(...values: T) => new Schema<T[number]>({ enum: values }),
  array: <T>(item: Schema<T>) => new Schema<T[]>({ type: "array", items: item.json }, (items) => items.map(item.load)),
  record: <T>(item: Schema<T>) =>
    new Schema({ type: "object", additionalProperties: item.json }, (items) => mapValues(items, item.load)),
  object,
};
