// The pods that scheduling rules see.

import { type Amounts, withZeros } from "./amounts";
import { Evaluation, violation } from "./evaluation";
import { Fields, undeclared } from "./fields";
import type { ApiObject } from "./objects";
import type { Json } from "./values";

const TOP_LEVEL = ["apiVersion", "kind", "metadata", "spec", "status", "computed"];
const IN_METADATA = ["name", "namespace", "labels", "annotations"];

/** A pending or placed pod. Reading a field that the rules have not declared is an error. */
export interface Pod extends Json {
  metadata: Partial<ApiObject["metadata"]>;
  /** The pod's effective requests. A placed pod requires the field `computed.requests`. */
  requests: Amounts;
}

export const undeclaredResources = () => violation("resources are not declared: add `resources: true`");

function refuse(option: "podFields" | "placedPodFields", path: string): Error | undefined {
  if (IN_METADATA.includes(path)) return violation(`a pod has no \`${path}\`: use \`metadata.${path}\``);
  if (path === "requests") {
    return option === "podFields" ? undeclaredResources() : undeclared(option, "computed.requests");
  }

  // The host sends a pending pod's name once a rule has missed it.
  if (path === "metadata.name" && option === "podFields" && Evaluation.latest) Evaluation.latest.needsName = true;

  // No pod has any other key, so a rule can use one for its own data.
  return TOP_LEVEL.includes(path.split(".")[0]) ? undeclared(option, path) : undefined;
}

/** Returns a function that turns the host's JSON into a pod. */
export function podDecoder(option: "podFields" | "placedPodFields", paths: string[]): (values: Json) => Pod {
  const fields = new Fields(paths, (path) => refuse(option, path));
  const hasRequests = paths.includes("computed.requests") || paths.includes("computed");

  return (values) => {
    // Every pod has one, but the host omits an object that has none of its declared fields.
    if (fields.has("spec")) values.spec ??= {};
    if (hasRequests) values.requests = withZeros(values.computed?.requests ?? {});
    return fields.guard(values as Pod);
  };
}
