// Turns the calls of a controller's handler into a plan.

import type { Access } from "./access";
import { describe, synchronous } from "./errors";
import { type AnyResource, type ApiObject, locate, type Manifest, type Resource } from "./objects";
import { Reader } from "./queries";
import { run } from "./rounds";
import { checkOptions, compact, type Json, parseDuration, snapshot, stringify } from "./values";

/** Milliseconds, or a duration such as `5m`. */
export type Duration = number | string;

export const toMilliseconds = (duration: Duration) =>
  typeof duration === "string" ? parseDuration(duration) : duration;

interface Draft {
  conditions: Map<string, Json>;
  writes: Json[];
  afterMilliseconds?: number;
  children?: Manifest[];
}

/** One reconciliation. Writes take effect after the handler has returned without an exception. */
export class Context extends Reader {
  /** The children that exist. */
  readonly children: ApiObject[];
  /** Fields to merge into the object's status. Requires `status: true`. */
  status: Json = {};
  /** Kept until the next reconciliation of this object, but lost when the leader changes. */
  memo: Json;
  /** The number of consecutive failures. */
  readonly attempt: number;
  /** A write that failed in the last reconciliation. */
  readonly failure?: { op: string; resource: string; reason: string; message: string };

  constructor(
    private readonly access: Access,
    private readonly draft: Draft,
    private readonly item: Json,
    now: number,
  ) {
    super(item.key.namespace ?? "", now);
    this.children = item.children ?? [];
    this.memo = item.memo ?? {};
    this.attempt = item.attempt ?? 0;
    this.failure = item.failure ?? undefined;
  }

  /** Returns an existing child. */
  child<T>(resource: Resource<T>, name: string, options: { namespace?: string } = {}): ApiObject<T> | undefined {
    checkOptions(options, "namespace");
    this.access.find("owns", resource);
    const namespace = this.requireNamespace(resource, options.namespace);
    const isNamed = ({ metadata }: ApiObject) => metadata.name === name && (metadata.namespace ?? "") === namespace;
    return this.children.find((child) => resource.matches(child) && isNamed(child)) as ApiObject<T> | undefined;
  }

  /** Sets a status condition. `null` means `Unknown`. Requires `status: true`. */
  condition(type: string, status: boolean | null, reason: string, message = ""): void {
    if (typeof status === "string") throw new TypeError("a condition's status must be true, false or null");
    const text = status ? "True" : "False";
    this.draft.conditions.set(type, {
      type,
      status: status === null ? "Unknown" : text,
      reason,
      message: String(message),
    });
  }

  /** Reconciles again after a duration, or at a time. The earliest of several calls applies. */
  requeue(after: Duration | Date): void {
    const delay = after instanceof Date ? after.getTime() - this.now.getTime() : toMilliseconds(after);
    if (!Number.isFinite(delay)) throw new RangeError(`cannot requeue after ${after}`);
    const earliest = this.draft.afterMilliseconds ?? Number.MAX_SAFE_INTEGER;
    this.draft.afterMilliseconds = Math.min(Math.max(1, Math.ceil(delay)), earliest);
  }

  /** Records an Event about the object. */
  event(reason: string, message: string, options: { warning?: boolean } = {}): void {
    checkOptions(options, "warning");
    if (!this.item.object) throw new Error("a timer has no object to record an Event about");
    const event = { type: options.warning ? "Warning" : "Normal", reason, message: String(message) };
    this.draft.writes.push({ op: "event", event });
  }

  /** Applies an object server-side without owning it. Requires `applies`. */
  apply(obj: Manifest): void {
    this.write(this.access.find("applies", obj), obj, { op: "apply", body: obj });
  }

  /** Creates an object without owning it, and never overwrites one. Requires `creates`. */
  create(obj: Manifest): void {
    this.write(this.access.find("creates", obj), obj, { op: "create", name: "", body: obj });
  }

  /** Sends a merge patch, in which `null` removes a field. Requires `patches`. */
  patch(obj: Manifest, patch: Json, options: { strategic?: boolean; subresource?: string } = {}): void {
    checkOptions(options, "strategic", "subresource");
    const resource = this.access.find("patches", obj, options.subresource);
    if (Object.keys(patch).length === 0) return;
    this.write(resource, obj, { op: "patch", uid: obj.metadata.uid, body: patch, strategicMerge: options.strategic });
  }

  /** Deletes an object and its dependents, if it exists. Requires `deletes`. */
  delete(obj: Manifest): void {
    const fields = { op: "delete", uid: obj.metadata.uid, propagation: "Background", ignore: ["NotFound"] };
    this.write(this.access.find("deletes", obj), obj, fields);
  }

  private write(resource: AnyResource, { metadata }: Manifest, fields: Json): void {
    const namespace = this.requireNamespace(resource, metadata.namespace);
    const write = locate(resource, { namespace, name: metadata.name, subresource: resource.subresource, ...fields });
    // The handler may change the body afterwards, for example in a loop over namespaces.
    this.draft.writes.push(snapshot(compact(write)));
  }
}

export type Reconcile<T> = (obj: ApiObject<T>, ctx: Context) => Iterable<Manifest> | void;
export type Finalize<T> = (obj: ApiObject<T>, ctx: Context) => void;
export type Tick = (ctx: Context) => void;

interface Primary {
  resource: AnyResource;
  labelSelector?: string;
  status?: boolean;
  finalizer?: string;
  reconcile?: Reconcile<any>;
  finalize?: Finalize<any>;
}

export class Controller {
  readonly timers = new Map<string, { interval: number; handler: Tick }>();
  private readonly primaries = new Map<string, Primary>();

  constructor(private readonly access: Access) {}

  primary(resource: AnyResource): Primary {
    const primary = this.primaries.get(resource.key) ?? { resource };
    this.primaries.set(resource.key, primary);
    return primary;
  }

  manifest(): Json {
    const primaries = [...this.primaries.values()].map(({ resource, labelSelector, finalizer }) =>
      compact(locate(resource, { kind: resource.kind, labelSelector, finalizer })),
    );
    const owns = new Map(this.access.resources.owns.map((owned) => [owned.key, locate(owned, { kind: owned.kind })]));
    return {
      kind: "controller",
      world: "orlop:controller/controller@1.0.0",
      queries: this.access.queries(),
      controller: compact({ primaries, owns: [...owns.values()], start: [...this.timers.keys()] }),
    };
  }

  /** Returns the plan as JSON. */
  plan(item: Json, now: number): string {
    const primary = this.primaries.get(`${item.key.apiVersion}/${item.key.resource}`);
    const draft: Draft = { conditions: new Map(), writes: [] };
    const ctx = new Context(this.access, draft, item, now);
    const { query, error } = run(item.answers, () => {
      draft.children = this.handle(primary, item, ctx);
    });
    if (query) return stringify({ queries: [query] });

    const { conditions, ...effects } = draft;
    const status = compact({ status: ctx.status, conditions: [...conditions.values()] });
    let plan = { ...(error ? { error } : effects), ...status };
    if (Object.keys(status).length && !primary?.status) {
      plan = { error: "status and conditions require `status: true` in `reconcile`" };
    }

    // After an error, the host keeps the previous memo unless the plan has one.
    const memo = error && item.memo ? { memo: ctx.memo } : compact({ memo: ctx.memo });
    try {
      return stringify({ ...plan, ...memo });
    } catch (error) {
      return stringify({ error: `invalid children, status or memo: ${describe(error)}` });
    }
  }

  private handle(primary: Primary | undefined, item: Json, ctx: Context): Manifest[] | undefined {
    const timer = !primary && this.timers.get(item.key.name);
    if (timer) {
      ctx.requeue(timer.interval);
      synchronous(timer.handler(ctx));
    }
    if (!primary || !item.object) return;

    const handler = item.finalizing ? primary.finalize : primary.reconcile;
    const result = synchronous(handler?.(item.object, ctx));
    if (result === undefined || result === null || item.finalizing) return;
    if (typeof result !== "object" || !(Symbol.iterator in result)) {
      throw new TypeError("a reconcile handler must return an array of children or nothing");
    }

    const children = [...result];
    for (const child of children) this.access.find("owns", child);
    return children;
  }
}
