// Finds what a handler has changed in the status.

import { isEqual } from "./patch";
import { type Json, snapshot } from "./values";

const isMap = (value: unknown): value is Json => typeof value === "object" && value !== null && !Array.isArray(value);

const maps = (fields: Json): Json[] => [fields, ...Object.values(fields).filter(isMap).flatMap(maps)];

export class StatusTracker {
  readonly copy: Json;
  private readonly original: Json;
  private readonly keys: [Json, string[]][];

  constructor(status: unknown) {
    this.original = snapshot(isMap(status) ? status : {});
    this.copy = snapshot(this.original);
    this.keys = maps(this.copy).map((fields) => [fields, Object.keys(fields)]);
  }

  /** Returns a merge patch. A key that was deleted is removed, but an object that was assigned is merged. */
  patch(status: Json): Json {
    for (const [fields, keys] of this.keys) {
      for (const key of keys) if (!Object.hasOwn(fields, key)) fields[key] = null;
    }

    const isChanged = ([key, value]: [string, unknown]) => !isEqual(this.original[key] ?? null, value);
    return Object.fromEntries(Object.entries(snapshot(status)).filter(isChanged));
  }
}
