// Records what scheduling rules and admission handlers read, so that the host can reuse their results.
// See `orlop:extensions/reads` and `orlop:extensions/request-reads`.

import { Fields } from "./fields";

/** These keys have another meaning in a path, or in an object from which the host has left out fields. */
const RESERVED_KEYS: unknown[] = ["", "\0"];

/** Records the keys that are looked up in the objects at one path. Listing the keys reads all of them. */
export class Tracer implements ProxyHandler<any> {
  protected readonly keys = new Set<string>();
  protected readonly children = new Map<string, Tracer>();
  protected isListed = false;
  protected isSet = false;

  /** Each call returns a new view, so that no cache with an object as its key can hide a read. */
  trace<T extends object>(target: T): T {
    return new Proxy(target, this);
  }

  /** Adds to `paths`. This runs after each call, and the engine's iterators are several times slower than `forEach`. */
  paths(path: string[], paths: string[][] = []): string[][] {
    if (this.isListed) {
      paths.push(path);
      return paths;
    }

    this.keys.forEach((key) => paths.push(path.concat(key.toWellFormed())));
    this.children.forEach((child, key) => {
      const below = path.concat(key.toWellFormed());
      paths.push(below.concat(""));
      child.paths(below, paths);
    });
    return paths;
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

/**
 * Traces the JSON of a request, which a handler may change. An object has only one view, and the items of an array
 * share the array's tracer.
 *
 * The original objects hold a view only where a handler has stored one. Converting them to JSON therefore reads exactly
 * the values that were moved.
 */
export class RequestTracer extends Tracer {
  /** `views` has what a handler receives for an object. For the handler's own objects, that is the object itself. */
  constructor(private readonly views = new Map<object, object>()) {
    super();
  }

  /** Whether an object may have changed. Below a listed object, there are no views that would notice it. */
  isWritten(): boolean {
    return this.isListed || super.isWritten();
  }

  get(target: any, key: string | symbol): unknown {
    const value = target[key];
    if (typeof key === "symbol") return value;

    const tracer = Array.isArray(target) ? this : this.child(key);
    if (typeof value !== "object" || value === null || !Object.hasOwn(target, key)) return value;

    let view = this.views.get(value);
    if (!view) this.views.set(value, (view = this.isListed ? (value as object) : tracer.trace<object>(value)));
    return view;
  }

  getOwnPropertyDescriptor(target: any, key: string | symbol): PropertyDescriptor | undefined {
    const descriptor = Reflect.getOwnPropertyDescriptor(target, key);
    if (!descriptor || "value" in descriptor) {
      const value = this.get(target, key);
      if (descriptor) descriptor.value = value;
    }
    return descriptor;
  }

  has(target: any, key: string | symbol): boolean {
    if (typeof key === "string" && !Array.isArray(target)) this.child(key);
    return key in target;
  }

  ownKeys(target: any): (string | symbol)[] {
    return Array.isArray(target) ? Reflect.ownKeys(target) : super.ownKeys(target);
  }

  set(target: any, key: string | symbol, value: unknown): boolean {
    this.replace(target, key, value);
    return Reflect.set(target, key, value);
  }

  deleteProperty(target: any, key: string | symbol): boolean {
    this.replace(target, key, undefined);
    return Reflect.deleteProperty(target, key);
  }

  defineProperty(target: any, key: string | symbol, descriptor: PropertyDescriptor): boolean {
    // A proxy must return the very value of a frozen property, and an accessor can return anything.
    this.isListed = true;
    const current = this.getOwnPropertyDescriptor(target, key);
    if (current?.writable) this.set(target, key, current.value);

    this.replace(target, key, descriptor.value);
    return Reflect.defineProperty(target, key, descriptor);
  }

  /** A patch depends on the old value of a key. It contains all items of an array whose length changes. */
  private replace(target: object, key: string | symbol, value: unknown): void {
    this.isSet = true;
    if (Array.isArray(target) || RESERVED_KEYS.includes(key)) this.isListed = true;
    else if (typeof key === "string") this.keys.add(key);

    if (typeof value === "object" && value !== null) this.views.set(value, value);
  }

  private child(key: string): Tracer {
    let child = this.children.get(key);
    if (!child) {
      this.isListed ||= RESERVED_KEYS.includes(key);
      this.children.set(key, (child = new RequestTracer(this.views)));
    }
    return child;
  }
}

function isRecord(value: object | null): boolean {
  return value !== null && (Object.getPrototypeOf(value) === Object.prototype || Fields.of(value) !== undefined);
}
