// The settings of an admission plugin that the host applies. A field of the Plugin object replaces each one.

import { formatSelector, type Selector } from "./objects";
import { compact, type Json } from "./values";

export interface PolicyOptions {
  /** `warn` turns denials into warnings. */
  mode?: "deny" | "warn";
  /** What happens if a check of pods rejects the template of a workload. The default is `warn`. */
  workloads?: "warn" | "deny" | "ignore";
  /** `allow` lets an update pass that adds no violation. */
  existingViolations?: "deny" | "allow";
  /** What happens to a request if the plugin fails. */
  failurePolicy?: "fail" | "ignore";
  /** Checks only these namespaces. A name can contain `*`. */
  namespaces?: readonly string[];
  /** Does not check these namespaces. A name can contain `*`. */
  exemptNamespaces?: readonly string[];
  /** Checks only the namespaces with these labels, such as `env=prod`. */
  namespaceSelector?: Selector;
  /** Checks only the objects with these labels. */
  objectSelector?: Selector;
}

/** Each function checks an option, because a build does not check types, and returns its value in the manifest. */
const CONVERSIONS: Record<keyof PolicyOptions, (value: any, option: string) => unknown> = {
  mode: choice("deny", "warn"),
  workloads: choice("warn", "deny", "ignore"),
  existingViolations: choice("deny", "allow"),
  failurePolicy: choice("fail", "ignore"),
  namespaces: names,
  exemptNamespaces: names,
  namespaceSelector: selector,
  objectSelector: selector,
};

export const POLICY_OPTIONS = Object.keys(CONVERSIONS) as (keyof PolicyOptions)[];

/** Returns the manifest's `admission.policy`. */
export function describePolicy(options: PolicyOptions): Json {
  const declared = POLICY_OPTIONS.filter((option) => options[option] !== undefined);
  return compact(Object.fromEntries(declared.map((option) => [option, CONVERSIONS[option](options[option], option)])));
}

function choice(...choices: string[]) {
  return (value: string, option: string) => {
    if (choices.includes(value)) return value[0].toUpperCase() + value.slice(1);
    throw new TypeError(`\`${option}\` must be one of "${choices.join('", "')}"`);
  };
}

function names(value: unknown, option: string): string[] {
  if (Array.isArray(value) && value.every((name) => typeof name === "string")) return value;
  throw new TypeError(`\`${option}\` must be an array of names`);
}

function selector(value: Selector, option: string): string {
  const isLabels = value?.constructor === Object && Object.values(value).every((label) => typeof label === "string");
  if (isLabels || typeof value === "string") return formatSelector(value);
  throw new TypeError(`\`${option}\` must be a string such as "env=prod", or an object of labels`);
}
