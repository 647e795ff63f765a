// What the handlers of a plugin declare that they read and write, and the permissions that follow.

import { type Fields, only } from "./fields";
import { type AnyResource, locate } from "./objects";
import { compact, type Json, unique } from "./values";

const VERBS = {
  reads: [],
  owns: ["create", "patch", "delete"],
  applies: ["create", "patch"],
  creates: ["create"],
  patches: ["patch"],
  deletes: ["delete"],
};
type Use = keyof typeof VERBS;

const IDENTITY = [
  "apiVersion",
  "kind",
  "metadata.name",
  "metadata.namespace",
  "metadata.resourceVersion",
  "metadata.uid",
];

/** What a handler uses. Each key allows the corresponding method of its context. */
export type Uses = { [use in Use]?: readonly AnyResource[] } & { images?: boolean };

/** RBAC or admission rules, with one rule for each resource. */
export class Rules {
  private readonly rules = new Map<string, Json>();

  constructor(private readonly field: "verbs" | "operations") {}

  add(resource: AnyResource, actions: readonly string[]): void {
    const key = `${resource.group}/${resource.path}`;
    const all = unique([...actions, ...(this.rules.get(key)?.[this.field] ?? [])]);
    if (all.length) this.rules.set(key, { apiGroups: [resource.group], resources: [resource.path], [this.field]: all });
  }

  list(): Json[] {
    return [...this.rules.values()];
  }
}

export class Access {
  readonly endpoints = new Set<string>();
  readonly permissions = new Rules("verbs");
  readonly resources: Record<Use, AnyResource[]> = {
    reads: [],
    owns: [],
    applies: [],
    creates: [],
    patches: [],
    deletes: [],
  };
  private images = false;
  private fields?: Map<string, Fields | undefined>;

  declare(uses: Uses): void {
    this.images ||= uses.images ?? false;
    for (const use of Object.keys(VERBS) as Use[]) {
      for (const resource of uses[use] ?? []) {
        if (resource.plural === "*") throw new Error("kinds.ANY can only select the requests of an admission handler");
        this.resources[use].push(resource);
        this.permissions.add(resource, VERBS[use]);
      }
    }
  }

  find(use: Use, obj: { apiVersion: string; kind: string }, subresource = ""): AnyResource {
    const found = this.resources[use].find((resource) => resource.matches(obj) && resource.subresource === subresource);
    if (found) return found;

    const name = `${obj.apiVersion} ${obj.kind} ${subresource}`.trimEnd();
    throw new Error(`${name} is not declared: add it to \`${use}\``);
  }

  /** Returns one entry for each resource, which covers all of its declarations. */
  mergedReads(): Json[] {
    return [...Map.groupBy(this.resources.reads, (read) => read.key).values()].map((reads) => {
      const [{ namespace, kind }] = reads;
      if (reads.some((read) => read.namespace !== namespace)) {
        throw new Error(`all \`reads\` of ${kind} must have the same \`within\``);
      }

      const indexes = unique(reads.flatMap((read) => read.indexes));
      const fields = reads.every((read) => read.fields.length) && unique(reads.flatMap((read) => read.fields));
      return compact(locate(reads[0], { indexes, fields, namespace }));
    });
  }

  /** Makes it an error to read a field of a query's result that `only` has left out. */
  guard<T>(resource: AnyResource, obj: T): T {
    this.fields ??= new Map(
      this.mergedReads().map((read) => [`${read.apiVersion}/${read.resource}`, only(read, IDENTITY)]),
    );
    return this.fields.get(resource.key)?.guard(obj) ?? obj;
  }

  queries(): Json {
    if (this.resources.reads.some((read) => read.namespace)) {
      throw new Error("`within` is only for scheduling rules: confine this plugin with `spec.namespaces`");
    }
    return compact({ reads: this.mergedReads(), endpoints: unique(this.endpoints), images: this.images });
  }
}
