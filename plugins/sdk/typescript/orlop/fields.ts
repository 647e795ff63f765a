// Objects of which the host sends only the declared fields. Reading any other field is an error.

import { violation } from "./evaluation";
import type { Json } from "./values";

/** The language and libraries look for these in any object. */
const PROTOCOLS = ["toJSON", "then", "length"];

/** Objects that `?.` would skip if they had none of their declared fields, and thereby hide an undeclared read. */
const ALWAYS_PRESENT = ["metadata", "metadata.labels", "metadata.annotations"];

/** By the prototype of the objects that they guard. */
const owners = new WeakMap<object, Fields>();

export const undeclared = (option: string, path: string) =>
  violation(`\`${path}\` is not declared: add it to \`${option}\``);

/** What is declared in an object, or in each item of a list. */
export class Fields {
  /** A key with `null` is declared as a whole. */
  private readonly keys = new Map<string, Fields | null>();
  /** The prototype of guarded objects. Only absent keys reach it, so present ones cost nothing. */
  private readonly fallback: object = new Proxy(
    {},
    {
      get: (target, key, receiver) => this.isAllowed(key) && Reflect.get(target, key, receiver),
      has: (target, key) => this.isAllowed(key) && key in target,
    },
  );

  /** `refuse` receives each undeclared path that is read. It returns the error, if any. */
  constructor(
    paths: Iterable<string>,
    private readonly refuse: (path: string) => Error | undefined,
    private readonly path = "",
  ) {
    owners.set(this.fallback, this);
    for (const declared of paths) this.add(declared.split("."));
  }

  /** Returns the declarations of an object, unless it has all of its fields. */
  static of(value: object): Fields | undefined {
    return owners.get(Object.getPrototypeOf(value));
  }

  has(key: string): boolean {
    return this.keys.has(key);
  }

  /** Changes a value from the host in place. It can still be iterated, copied and converted to JSON. */
  guard<T>(value: T): T {
    if (Array.isArray(value)) for (const item of value) this.guard(item);
    else if (typeof value === "object" && value !== null) this.guardObject(value);
    return value;
  }

  private guardObject(value: Json): void {
    for (const [key, below] of this.keys) {
      if (ALWAYS_PRESENT.includes(below?.path ?? "")) value[key] ??= {};
      below?.guard(value[key]);
    }
    Object.setPrototypeOf(value, this.fallback);
  }

  private add([step, ...rest]: string[]): void {
    const [key] = step.split("[");
    if (rest.length === 0) this.keys.set(key, null);
    if (!this.keys.has(key))
      this.keys.set(key, new Fields([], this.refuse, this.below(key === step ? key : `${key}[]`)));
    this.keys.get(key)?.add(rest);
  }

  private below(key: string): string {
    return this.path ? `${this.path}.${key}` : key;
  }

  /** Throws instead of returning false. */
  private isAllowed(key: string | symbol): true {
    if (typeof key === "symbol" || this.keys.has(key) || key in Object.prototype || PROTOCOLS.includes(key))
      return true;

    // A declaration is split at every dot, so it cannot name a key that contains one.
    const error = this.refuse(this.path && key.includes(".") ? this.path : this.below(key));
    if (error) throw error;
    return true;
  }
}

/** Returns the fields of a resource in `reads`, if it is declared with `only`. */
export function only(read: Json, identity: string[]): Fields | undefined {
  return read.fields && new Fields([...read.fields, ...identity], (path) => undeclared("only", path));
}
