// Tells the host which verdicts of an admission plugin it can reuse. See `orlop:extensions/request-reads`.

import { RequestTracer } from "./reads";

/** The values that outlive a call. The interpreter's `state.js` implements this. */
export interface State {
  /** Why the program counts as stateful, if it does. It is never reset. */
  readonly reason?: string;
  /** Remembers the values of the program, and those that the SDK holds for it. */
  record(held: () => Record<string, unknown>): void;
  /** Sets `reason` if one of the values has changed. */
  compare(): void;
}

/** The first key of a path, for each field of the context that does not always count as read. */
const CONTEXT_PATHS = new Map<unknown, string>([
  ["name", "name"],
  ["namespace", "namespace"],
  ["dryRun", "dryRun"],
  ["user", "attributes"],
  ["now", "now"],
]);

/** What one call has read. It is the handler of the context's proxy. */
export class RequestReads implements ProxyHandler<any> {
  private readonly fields = new Set<string>();
  private readonly objects = new Map<string, RequestTracer>();

  read(field: string): void {
    this.fields.add(field);
  }

  /** Reads whether the request has this object, and returns its tracer. */
  tracer(field: "object" | "oldObject"): RequestTracer {
    if (!this.objects.has(field)) this.objects.set(field, new RequestTracer());
    return this.objects.get(field)!;
  }

  paths(): string[][] {
    const paths: string[][] = [];
    this.fields.forEach((field) => paths.push([field]));
    this.objects.forEach((tracer, field) => tracer.paths([field], paths).push([field, ""]));
    return paths;
  }

  get(ctx: any, key: string | symbol): unknown {
    if (CONTEXT_PATHS.has(key)) this.read(CONTEXT_PATHS.get(key)!);
    return ctx[key];
  }

  getOwnPropertyDescriptor(ctx: any, key: string | symbol): PropertyDescriptor | undefined {
    this.get(ctx, key);
    return Reflect.getOwnPropertyDescriptor(ctx, key);
  }
}

export class Reuse {
  private reads?: RequestReads;
  /** The JSON of the paths that the host has last received. */
  private reported?: string;

  constructor(readonly state: State) {}

  /** Runs one call. It gets nothing to trace with if the program is stateful. */
  trace<T>(call: (reads?: RequestReads) => T): T {
    if (this.state.reason) return call();

    this.reads = new RequestReads();
    const result = call(this.reads);
    this.state.compare();
    return result;
  }

  latest() {
    if (this.state.reason) return { tag: "stateful", val: this.state.reason.toWellFormed() };
    if (!this.reads) return { tag: "paths", val: [] };

    const paths = this.reads.paths();
    const previous = this.reported;
    this.reported = JSON.stringify(paths);
    return this.reported === previous ? { tag: "unchanged" } : { tag: "paths", val: paths };
  }
}
