// Finds what a handler has changed in the status.

import { isEqual } from "./patch";
import { type Json, snapshot } from "./values";

export class StatusTracker {
  readonly copy: Json;
  private readonly original: Json;

  constructor(status: Json | null | undefined) {
    this.original = snapshot(status ?? {});
    this.copy = snapshot(this.original);
  }

  /** Returns the fields that have changed, with null for those that were deleted. */
  changes(status: Json): Json {
    const current = { ...this.copy, ...status };
    const deleted = Object.keys(this.original).filter((key) => current[key] === undefined);
    const changed = Object.entries(snapshot(status)).filter(([key, it]) => !isEqual(this.original[key] ?? null, it));
    return Object.fromEntries([...deleted.map((key) => [key, null]), ...changed]);
  }
}
