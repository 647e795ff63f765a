// Drains a node like `kubectl drain --ignore-daemonsets`: cordons it, evicts its pods, and waits until they are gone.
import { ApiError, call, hasCode, patch, sleep, type Json } from "./api";
import { known, pathOf, pathOfObject } from "./resources";

/** The interval at which a rejected eviction is repeated, in milliseconds, as in kubectl. */
const RETRY = 5000;
const MAX_CONCURRENT = 8;

/** What an eviction would lose, so that the user has to allow it: `--force` and `--delete-emptydir-data`. */
export type Risk = "unmanaged" | "emptyDir";

export interface Step {
  pod: Json;
  risks: Risk[];
  state: "Stays" | "To evict" | "Blocked" | "Terminating" | "Evicted" | "Failed";
  message?: string;
  retryAt?: number;
}

export const isOpen = ({ state }: Step) => ["To evict", "Blocked", "Terminating"].includes(state);

const podsOn = async (node: string, signal: AbortSignal, accept?: string): Promise<Json[]> =>
  (await call(pathOf(known("pods")), { query: { fieldSelector: `spec.nodeName=${node}` }, accept, signal })).items;

/** Decides what happens to each pod of a node, and changes nothing. */
export async function plan(node: string, signal: AbortSignal) {
  const daemonSets: Record<string, Promise<boolean>> = {};
  const exists = (namespace: string, name: string) =>
    (daemonSets[`${namespace}/${name}`] ??= call(pathOf(known("daemonsets"), namespace, name), { signal }).then(
      () => true,
      (error) => (hasCode(error, 403, 404) ? error.code === 403 : Promise.reject(error)),
    ));
  const stepOf = async (pod: Json): Promise<Step> => {
    const { namespace, annotations = {}, ownerReferences = [] } = pod.metadata;
    const stays = (message: string): Step => ({ pod, risks: [], state: "Stays", message });
    if ("kubernetes.io/config.mirror" in annotations) return stays("A static pod.");
    if (["Succeeded", "Failed"].includes(pod.status?.phase))
      return { pod, risks: [], state: "To evict", message: "It has finished." };
    const owner = ownerReferences.find(({ controller }: Json) => controller);
    const isDaemon = owner?.kind === "DaemonSet" && owner.apiVersion.startsWith("apps/");
    if (isDaemon && (await exists(namespace, owner.name))) return stays("Managed by a DaemonSet.");
    const risks: Risk[] = [];
    if (!owner || isDaemon) risks.push("unmanaged");
    if (pod.spec.volumes?.some(({ emptyDir }: Json) => emptyDir)) risks.push("emptyDir");
    return { pod, risks, state: "To evict" };
  };
  return Promise.all((await podsOn(node, signal)).map(stepOf));
}

async function evict(step: Step, signal: AbortSignal) {
  const { namespace, name, uid } = step.pod.metadata;
  // The precondition protects a replacement with the same name, such as a StatefulSet's.
  const deleteOptions = { preconditions: { uid } };
  const body = { apiVersion: "policy/v1", kind: "Eviction", metadata: { namespace, name }, deleteOptions };
  try {
    await call(`${pathOfObject(known("pods"), step.pod)}/eviction`, { method: "POST", body, signal });
    Object.assign(step, { state: "Terminating", message: undefined });
  } catch (error) {
    const { message, causes = [] } = error as ApiError;
    // After 404 or 409 the pod is usually gone, which the next list shows.
    const isTemporary =
      hasCode(error, 0, 404, 409, 429, 502, 503, 504) || causes.some(({ reason }) => reason === "NamespaceTerminating");
    step.state = isTemporary ? "Blocked" : "Failed";
    step.message = causes.find(({ reason }) => reason === "DisruptionBudget")?.message ?? message;
    step.retryAt = Date.now() + RETRY;
  }
}

/** Runs until every pod is gone or has failed, or until `signal` aborts. */
export async function drain(node: string, allowed: Risk[], show: (steps: Step[]) => void, signal: AbortSignal) {
  await patch(pathOf(known("nodes"), "", node), { spec: { unschedulable: true } });
  // Pods may have arrived since the user saw the plan.
  const steps = await plan(node, signal);
  show(steps);
  if (steps.some(({ risks }) => risks.some((risk) => !allowed.includes(risk))))
    throw new Error("The node is cordoned, but no pod was evicted: new pods need your confirmation.");
  const accept = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
  while (!signal.aborted && steps.some(isOpen)) {
    const due = steps.filter((step) => isOpen(step) && step.state !== "Terminating" && !(step.retryAt! > Date.now()));
    const worker = async () => {
      while (due.length && !signal.aborted) await evict(due.shift()!, signal);
    };
    await Promise.all(Array.from({ length: MAX_CONCURRENT }, worker));
    const pods = await podsOn(node, signal, accept).catch((error) => {
      if (hasCode(error, 401, 403)) throw error;
    });
    const present = new Set(pods?.map(({ metadata }) => metadata.uid));
    for (const step of steps)
      if (pods && step.state !== "Stays" && !present.has(step.pod.metadata.uid))
        Object.assign(step, { state: "Evicted", message: undefined });
    if (signal.aborted) return;
    show([...steps]);
    if (steps.some(isOpen)) await sleep(1000);
  }
}
