// Compares JSON values.

import { type Json, unique } from "./values";

const isObject = (value: unknown): value is Json =>
  typeof value === "object" && value !== null && !Array.isArray(value);

export function isEqual(a: unknown, b: unknown): boolean {
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length && a.every((item, i) => isEqual(item, b[i]));
  if (!isObject(a) || !isObject(b)) return a === b;

  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => isEqual(a[key], b[key]));
}

/** Returns the operations of a JSON Patch. */
export function diff(before: unknown, after: unknown, path = ""): Json[] {
  if (Array.isArray(before) && Array.isArray(after) && before.length === after.length) {
    return after.flatMap((item, i) => diff(before[i], item, `${path}/${i}`));
  }
  if (!isObject(before) || !isObject(after)) return before === after ? [] : [{ op: "replace", path, value: after }];

  return unique([...Object.keys(before), ...Object.keys(after)]).flatMap((key) => {
    const inner = `${path}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`;
    if (!Object.hasOwn(after, key)) return [{ op: "remove", path: inner }];
    if (!Object.hasOwn(before, key)) return [{ op: "add", path: inner, value: after[key] }];
    return diff(before[key], after[key], inner);
  });
}
