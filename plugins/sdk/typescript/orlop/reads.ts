// Records what scheduling rules read, so that the host can reuse their results. See `orlop:extensions/reads`.

import { Fields } from "./fields";

/** Records the keys that are looked up in the objects at one path. Listing the keys reads all of them. */
export class Tracer implements ProxyHandler<any> {
  private readonly keys = new Set<string>();
  private readonly children = new Map<string, Tracer>();
  private isListed = false;
  private isSet = false;

  /** Each call returns a new view, so that no cache with an object as its key can hide a read. */
  trace<T extends object>(target: T): T {
    return new Proxy(target, this);
  }

  paths(path: string[]): string[][] {
    if (this.isListed) return [path];

    const below = (key: string) => [...path, key.toWellFormed()];
    const children = [...this.children].flatMap(([key, child]) => [[...below(key), ""], ...child.paths(below(key))]);
    return [...[...this.keys].map(below), ...children];
  }

  /** Whether a rule has stored something in one of the objects. */
  isWritten(): boolean {
    return this.isSet || [...this.children.values()].some((child) => child.isWritten());
  }

  set(target: any, key: string | symbol, value: unknown): boolean {
    this.isSet = true;
    return Reflect.set(target, key, value);
  }

  get(target: any, key: string | symbol): unknown {
    const value = target[key];
    if (typeof key === "symbol") return value;
    if (typeof value !== "object" || !isRecord(value) || Object.isFrozen(target)) {
      this.keys.add(key);
      return value;
    }

    if (!this.children.has(key)) this.children.set(key, new Tracer());
    return new Proxy(value, this.children.get(key)!);
  }

  has(target: any, key: string | symbol): boolean {
    this.get(target, key);
    return key in target;
  }

  getOwnPropertyDescriptor(target: any, key: string | symbol): PropertyDescriptor | undefined {
    // `Object.hasOwn` is a read like any other.
    this.get(target, key);
    if (typeof key === "string") this.keys.add(key);
    return Reflect.getOwnPropertyDescriptor(target, key);
  }

  ownKeys(target: any): (string | symbol)[] {
    this.isListed = true;
    return Reflect.ownKeys(target);
  }
}

function isRecord(value: object | null): boolean {
  return value !== null && (Object.getPrototypeOf(value) === Object.prototype || Fields.of(value) !== undefined);
}
