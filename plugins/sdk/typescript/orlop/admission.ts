// Turns the calls of admission handlers into a verdict.

import { type Access, Rules } from "./access";
import type { AnyResource, ApiObject } from "./objects";
import { diff } from "./patch";
import { settle } from "./promises";
import { Reader } from "./queries";
import type { RequestReads } from "./reuse";
import { run } from "./rounds";
import { compact, fromJson, type Json, snapshot, toJson } from "./values";

/** In the order of their codes, which begin at 1. */
export const OPERATIONS = ["CREATE", "UPDATE", "DELETE", "CONNECT"] as const;
const MAX_WARNINGS = 16;
const MAX_WARNING_BYTES = 256;
const EMPTY: Uint8Array = new Uint8Array();

export type Operation = (typeof OPERATIONS)[number];
export type Phase = "mutate" | "validate";

export interface User {
  username: string;
  uid: string;
  groups: string[];
  extra: Record<string, string[]>;
}

/** See `admission.wit`. */
export interface Request {
  operation: number;
  group: string;
  resource: string;
  subresource: string;
  kind: string;
  namespace: string;
  name: string;
  dryRun: boolean;
  object: Uint8Array;
  oldObject: Uint8Array;
  attributes: Uint8Array;
}

interface Draft {
  denials: string[];
  warnings: string[];
  patch: Json[];
}

/** One request. It is allowed unless a handler calls `deny`. */
export class AdmissionContext<T = Json> extends Reader {
  readonly operation: Operation;
  readonly name: string;
  readonly subresource: string;
  readonly dryRun: boolean;
  readonly user: User;

  constructor(
    access: Access,
    request: Request,
    private readonly draft: Draft,
    attributes: Json,
    private readonly decodeOld: () => ApiObject<T> | undefined,
  ) {
    super(access, request.namespace, attributes.now ?? 0);
    this.operation = OPERATIONS[request.operation - 1];
    this.name = request.name;
    this.subresource = request.subresource;
    this.dryRun = request.dryRun;
    this.user = { username: "", uid: "", groups: [], extra: {}, ...compact(attributes.user ?? {}) };
  }

  /** The stored object, in an update or a deletion. */
  get old(): ApiObject<T> | undefined {
    return this.decodeOld();
  }

  /** Rejects the request. The handler continues, and the client receives all messages. */
  deny(message: string): void {
    this.draft.denials.push(message);
  }

  /** Shows a warning to the client. */
  warn(message: string): void {
    const { read } = new TextEncoder().encodeInto(message, new Uint8Array(MAX_WARNING_BYTES));
    if (this.draft.warnings.length < MAX_WARNINGS) this.draft.warnings.push(message.slice(0, read).toWellFormed());
  }
}

export type Admit<T> = (obj: ApiObject<T>, ctx: AdmissionContext<T>) => void;

interface Rule {
  phase: Phase;
  resources: AnyResource[];
  operations: readonly Operation[];
  handler: Admit<any>;
}

export class Admission {
  readonly rules: Rule[] = [];

  constructor(private readonly access: Access) {}

  manifest(policy: Json): Json {
    const merged = new Rules("operations");
    for (const { resources, operations } of this.rules) {
      for (const resource of resources) merged.add(resource, operations);
    }

    const admission = {
      phases: [...new Set(this.rules.map((rule) => rule.phase))],
      rules: merged.list().map((rule) => ({ ...rule, apiVersions: this.versions(rule), scope: "*" })),
      oldObject: this.rules.some(({ operations }) => operations.includes("UPDATE") || operations.includes("DELETE")),
      ...compact({ policy }),
    };
    this.access.checkReads({ allowsWithin: false });
    return { kind: "admission", world: "orlop:admission/admission@2.0.0", queries: this.access.queries(), admission };
  }

  /** Returns the versions in which handlers name the resource of a manifest's rule. */
  private versions({ apiGroups, resources }: Json): string[] {
    const named = this.rules
      .flatMap((rule) => rule.resources)
      .filter(({ group, path }) => group === apiGroups[0] && path === resources[0]);
    return [...new Set(named.map(({ apiVersion }) => apiVersion.slice(apiVersion.indexOf("/") + 1)))].sort();
  }

  verdict(phase: Phase, request: Request, reads?: RequestReads): Json {
    const rules = this.rules.filter((rule) => rule.phase === phase && matches(rule, request));
    if (rules.length === 0) return verdict("allow", EMPTY);

    const attributes = fromJson(request.attributes);
    const draft: Draft = { denials: [], warnings: [], patch: [] };
    const old = oldDecoder(request, reads);
    const context = new AdmissionContext(this.access, request, draft, attributes, old);
    const ctx: AdmissionContext = reads ? new Proxy(context, reads) : context;

    const { query, error } = run(attributes.answers, () => {
      const tracer = reads?.tracer("object");
      const original = request.object.length ? fromJson(request.object) : undefined;
      const obj = original ? (tracer?.trace(original) ?? original) : (old() ?? {});
      for (const { handler } of rules) {
        // `return false` must not allow a request silently.
        if (settle(() => handler(obj, ctx)) !== undefined) {
          throw new TypeError(`a ${phase} handler must return nothing: call ctx.deny(), or change the object in place`);
        }
      }

      const mayHaveChanged = phase === "mutate" && original && (tracer?.isWritten() ?? true);
      if (mayHaveChanged) draft.patch = diff(fromJson(request.object), snapshot(original));
    });

    const { denials, warnings, patch } = draft;
    if (query) return verdict("ask", toJson([query]));
    // A denial takes precedence over a later error, which the failure policy might ignore.
    if (denials.length) {
      reads?.read("name");
      return verdict("deny", toJson(forbidden(request, denials, { isComplete: !error })), warnings);
    }
    if (error) return verdict("fail", error);
    return verdict("allow", patch.length ? toJson(patch) : EMPTY, warnings);
  }
}

/** Returns a function that decodes the stored object when it is first needed. */
function oldDecoder({ oldObject }: Request, reads?: RequestReads): () => any {
  let old: unknown;
  return () => {
    const tracer = reads?.tracer("oldObject");
    if (oldObject.length) old ??= tracer ? tracer.trace(fromJson(oldObject)) : fromJson(oldObject);
    return old;
  };
}

function matches(rule: Rule, request: Request): boolean {
  const covers = ({ group, kind, plural, subresource }: AnyResource) =>
    ["*", request.group].includes(group) &&
    // Until the host has found the resource of a kind, it sends the requests of the whole group.
    ["*", plural === kind ? request.kind : request.resource].includes(plural) &&
    ["*", request.subresource].includes(subresource);
  return rule.operations.includes(OPERATIONS[request.operation - 1]) && rule.resources.some(covers);
}

function verdict(tag: "allow" | "deny" | "ask" | "fail", val: Uint8Array | string, warnings: string[] = []): Json {
  return { outcome: { tag, val }, messages: warnings.map((warning) => ({ tag: "warning", val: warning })) };
}

/** The host compares the causes with those of the stored object, so an incomplete list is left out. */
function forbidden({ group, resource, name }: Request, denials: string[], { isComplete }: Json): Json {
  const causes = isComplete && denials.map((denial) => ({ reason: "Violation", message: String(denial ?? "") }));
  const subject = resource + (group && `.${group}`) + (name && ` "${name}"`);
  return {
    apiVersion: "v1",
    kind: "Status",
    metadata: {},
    status: "Failure",
    code: 403,
    reason: "Forbidden",
    message: `${subject} is forbidden: ${denials.join("; ")}`,
    details: compact({ name, group, kind: resource, causes }),
  };
}
