// The declarations of a plugin, from which its manifest is generated.

import { Access, type Uses } from "./access";
import { Admission, type Admit, type Operation, OPERATIONS, type Phase } from "./admission";
import {
  Controller,
  type Duration,
  type Finalize,
  type Reconcile,
  reconcileHandlers,
  type Tick,
  toMilliseconds,
} from "./controller";
import { currentPlace } from "./errors";
import { Endpoint } from "./https";
import { type AnyResource, formatSelector, Resource, type Selector } from "./objects";
import { observe } from "./output";
import { describePolicy, POLICY_OPTIONS, type PolicyOptions } from "./policy";
import type { Filter, Score } from "./rules";
import { type RuleOptions, Scheduler, type ScoreOptions } from "./scheduler";
import { type Fields, type Schema, schema } from "./schema";
import { checkOptions, compact, type Json } from "./values";

interface PluginOptions<Config> extends PolicyOptions {
  config?: Fields<Config>;
  name?: string;
  version?: string;
  description?: string;
  memoryMiB?: number;
  /** The CPU time of one call. */
  deadline?: Duration;
}

type ReconcileOptions = Uses & { labels?: Selector; status?: boolean };
type AdmissionOptions = Pick<Uses, "reads" | "images"> & { operations?: readonly Operation[] };
type Resources<T> = Resource<T> | readonly Resource<T>[];
type Declaration<Options, Handler> = [handler: Handler] | [options: Options, handler: Handler];
type Kind = Controller | Admission | Scheduler;

const USES = ["reads", "images", "applies", "creates", "patches", "deletes", "binds"];
const RULE_OPTIONS = ["when", "podFields", "placedPodFields", "resources", "reads"];

/** A controller, an admission plugin or a scheduler plugin, depending on its handlers. Make it the default export. */
export class Plugin<Config = unknown> {
  private static exists = false;

  private readonly access = new Access();
  private readonly metrics: Json[] = [];
  private readonly schema?: Schema<Config>;
  private readonly policy: Json;
  private kind?: Kind;
  private loaded?: Config;

  constructor(private readonly options: PluginOptions<Config> = {}) {
    if (Plugin.exists) throw new Error("a program creates only one Plugin; move this one to a file of its own");
    Plugin.exists = true;

    checkOptions(options, "config", "name", "version", "description", "memoryMiB", "deadline", ...POLICY_OPTIONS);
    this.policy = describePolicy(options);
    this.schema = options.config && schema.object(options.config);
  }

  /** The operator's configuration. */
  get config(): Config {
    if (!this.loaded) throw new Error("plugin.config requires the option `config`, and is only available in a handler");
    return this.loaded;
  }

  /** Declares an HTTPS endpoint. The operator supplies its URL and credentials. */
  endpoint(name: string): Endpoint {
    this.access.endpoints.add(name);
    return new Endpoint(name);
  }

  counter<Label extends string>(name: string, help: string, labels: readonly Label[] = []) {
    const sample = this.metric("counter", name, help, labels);
    return { inc: (amount = 1, values?: Record<Label, string>) => sample(amount, values) };
  }

  gauge<Label extends string>(name: string, help: string, labels: readonly Label[] = []) {
    return { set: this.metric("gauge", name, help, labels) };
  }

  /**
   * Calls the handler when an object, a child, or anything that the handler has read changes.
   * It returns all children that should exist, or nothing to leave them as they are.
   */
  reconcile<T>(resources: Resources<T>, ...rest: Declaration<ReconcileOptions, Reconcile<T>>): void {
    const { labels, status, handler } = this.declare(rest, ...USES, "owns", "labels", "status");
    reconcileHandlers.add(handler);
    for (const resource of toList(resources)) {
      this.access.mention("reconcile", resource);
      const primary = this.as(Controller).primary(resource);
      if (primary.reconcile) throw new Error(`${resource.kind} already has a reconcile handler`);
      Object.assign(primary, { reconcile: handler, labelSelector: formatSelector(labels), status });
      if (status) this.access.permissions.add(resource.sub("status"), ["patch"]);
    }
  }

  /**
   * Calls the handler before an object is deleted, until it neither throws nor requeues.
   * `finalizer` is a name that no other controller uses, such as `example.org/dns-record`.
   */
  finalize<T>(resources: Resources<T>, finalizer: string, ...rest: Declaration<Omit<Uses, "owns">, Finalize<T>>): void {
    if (typeof finalizer !== "string" || !finalizer) throw new TypeError("the second argument must name the finalizer");
    const { handler } = this.declare(rest, ...USES);
    for (const resource of toList(resources)) {
      this.access.mention("finalize", resource);
      const primary = this.as(Controller).primary(resource);
      if (primary.finalize) throw new Error(`${resource.kind} already has a finalize handler`);
      Object.assign(primary, { finalize: handler, finalizer });
      this.access.permissions.add(resource, ["patch"]);
    }
  }

  /** Calls the handler at the start, and then after each interval. */
  timer(name: string, every: Duration, ...rest: Declaration<Omit<Uses, "owns">, Tick>): void {
    const interval = toMilliseconds(every);
    if (!(interval > 0)) throw new RangeError("a timer needs a name and a positive interval");

    const { timers } = this.as(Controller);
    if (timers.has(name)) throw new Error(`a timer named ${name} already exists`);
    timers.set(name, { interval, handler: this.declare(rest, ...USES).handler });
  }

  /** Calls the handler before an object is stored. For DELETE, it receives the stored object. */
  validate<T>(resources: Resources<T>, ...rest: Declaration<AdmissionOptions, Admit<T>>): void {
    this.admit("validate", resources, rest);
  }

  /** Calls the handler before validation. It changes the object in place. */
  mutate<T>(resources: Resources<T>, ...rest: Declaration<AdmissionOptions, Admit<T>>): void {
    this.admit("mutate", resources, rest);
  }

  /** Calls the handler for a pod and a node. It returns a reason to reject the node. */
  filter(...rest: Declaration<RuleOptions, Filter>): void {
    const rule = this.declare(rest, ...RULE_OPTIONS);
    this.as(Scheduler).declare(rule);
    this.as(Scheduler).filters.push({ ...rule, place: currentPlace() });
  }

  /** Calls the handler for a pod and a node. It returns 0 to 100, where 100 is best. */
  score(...rest: Declaration<ScoreOptions, Score>): void {
    const scheduler = this.as(Scheduler);
    if (scheduler.scorer) throw new Error("the plugin already has a score handler");
    scheduler.scorer = { ...this.declare(rest, ...RULE_OPTIONS, "normalize"), place: currentPlace() };
    scheduler.declare(scheduler.scorer);
  }

  /** @internal */
  as<K extends Kind>(kind: new (access: Access) => K): K {
    this.kind ??= new kind(this.access);
    if (this.kind instanceof kind) return this.kind;
    throw new TypeError("controller, admission and scheduling handlers must be in separate plugins");
  }

  /** @internal */
  get admission(): Admission | undefined {
    return this.kind instanceof Admission ? this.kind : undefined;
  }

  /** @internal Returns the author's values that no variable needs to refer to. */
  heldValues(): Record<string, unknown> {
    const values: Record<string, unknown> = { "plugin.config": this.loaded };
    this.admission?.rules.forEach(({ handler }, index) => (values[`handler ${index + 1}`] = handler));
    return values;
  }

  /** @internal */
  configure(config: Json): void {
    this.loaded = this.schema?.load(config);
  }

  /** @internal */
  manifest(): Json {
    if (!this.kind) throw new Error("the plugin has no handlers");
    this.access.check();

    const [setting] = Object.keys(this.policy);
    if (setting && !this.admission) {
      throw new Error(`\`${setting}\` is only for a plugin with \`validate\` or \`mutate\` handlers`);
    }

    const isController = this.kind instanceof Controller;
    const { name, version, description, memoryMiB = isController ? 256 : 128 } = this.options;
    const deadline = this.options.deadline ?? (isController ? "10s" : "1s");
    const general = compact({
      manifestVersion: 1,
      name,
      version,
      description,
      limits: { memoryBytes: memoryMiB * 2 ** 20, deadlineMilliseconds: Math.round(toMilliseconds(deadline)) },
      configSchema: this.schema?.json,
      kinds: this.access.kinds(),
      permissions: this.access.listPermissions(),
      metrics: this.metrics,
    });
    return { ...general, ...(this.kind instanceof Admission ? this.kind.manifest(this.policy) : this.kind.manifest()) };
  }

  private declare<Options extends Uses, Handler>(rest: Declaration<Options, Handler>, ...known: string[]) {
    const options: Partial<Options> = rest.length === 2 ? rest[0] : {};
    const handler = rest.at(-1) as Handler;
    if (typeof handler !== "function") throw new TypeError("the last argument must be the handler");
    if (rest.length > 2) throw new TypeError("expected one object with all options, and then the handler");

    checkOptions(options, ...known);
    this.access.declare(options);
    return { ...options, handler: handler as Handler };
  }

  private admit<T>(phase: Phase, resources: Resources<T>, rest: Declaration<AdmissionOptions, Admit<T>>): void {
    const { operations = ["CREATE", "UPDATE"], handler } = this.declare(rest, "operations", "reads", "images");
    if (!operations.length || [...operations].some((operation) => !OPERATIONS.includes(operation))) {
      throw new Error("`operations` must be an array of CREATE, UPDATE, DELETE or CONNECT");
    }
    this.access.mention(phase, ...toList(resources));
    this.as(Admission).rules.push({ phase, resources: toList(resources), operations, handler });
  }

  private metric<Label extends string>(type: string, name: string, help: string, labels: readonly Label[]) {
    this.metrics.push({ name, type, help, labels });
    return (value: number, values = {} as Record<Label, string>) => {
      checkOptions(values, ...labels);
      if (typeof value !== "number" || labels.some((label) => !(label in values))) {
        throw new TypeError(`the metric ${name} needs a number, and then the labels {${labels.join(", ")}}`);
      }
      const texts = labels.map((label) => String(values[label]).toWellFormed());
      observe(name, texts, value);
    };
  }
}

function toList(resources: Resources<any>): AnyResource[] {
  const list = [resources].flat();
  if (list.length && list.every((resource) => resource instanceof Resource)) return list;
  throw new TypeError("expected a resource, such as kinds.Pod, or an array of resources");
}
