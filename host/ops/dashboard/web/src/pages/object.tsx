// The page of one object: its tabs and actions.
import type { ComponentChildren } from "preact";
import { call, patch, type Json } from "../api";
import { useObject } from "../live";
import { isKnown, listPage, objectPage, pathOfObject, selectorText, type Resource } from "../resources";
import { Action, Badge, Head, Loaded } from "../ui";
import { Devices } from "./devices";
import { Drain } from "./drain";
import { Edit } from "./edit";
import { History } from "./history";
import { Logs, LogsOfPods, PluginLog } from "./logs";
import { Plugin, PluginActions } from "./plugin";
import { Replay } from "./replay";
import { Simulate } from "./simulate";
import { stateOf, Summary } from "./summary";
import { Terminal } from "./terminal";
import { Why } from "./why";

export interface Shown {
  resource: Resource;
  object: Json;
}

const ROLLED = ["deployments", "statefulsets", "daemonsets"];

/** The labels of the pods that belong to it. */
export const podsOf = ({ resource, object }: Shown) =>
  isKnown(resource, ...ROLLED, "replicasets", "jobs", "services") ? selectorText(object.spec.selector) : "";

function tabs(shown: Shown): Record<string, [string, () => ComponentChildren]> {
  const { resource, object } = shown;
  const selection = { namespace: object.metadata.namespace, labels: podsOf(shown) };
  const isPlugin = isKnown(resource, "plugins");
  return {
    "": ["Summary", () => (isPlugin ? <Plugin plugin={object} /> : <Summary {...shown} />)],
    ...(isKnown(resource, "pods") && {
      why: [object.spec.nodeName ? "Why this node?" : "Why is this pod pending?", () => <Why pod={object} />],
      logs: ["Logs", () => <Logs pods={[object]} />],
      terminal: ["Terminal", () => <Terminal pod={object} />],
    }),
    ...(isKnown(resource, "nodes") && { devices: ["Devices", () => <Devices node={object.metadata.name} />] }),
    ...(selection.labels && { logs: ["Logs", () => <LogsOfPods selection={selection} />] }),
    ...(isKnown(resource, ...ROLLED) && { history: ["History", () => <History {...shown} />] }),
    ...(isPlugin &&
      /^(scheduler|planner)$/i.test(object.status?.kind) && {
        simulate: ["Simulate", () => <Simulate plugin={object} />],
      }),
    ...(isPlugin && {
      replay: ["Replay", () => <Replay plugin={object} />],
      logs: ["Log", () => <PluginLog plugin={object} />],
    }),
    yaml: ["YAML", () => <Edit {...shown} />],
  };
}

function Actions({ resource, object }: Shown) {
  const [path, { name, uid }] = [pathOfObject(resource, object), object.metadata];
  const scale = async (form: FormData) => {
    const replicas = Number(form.get("replicas"));
    await patch(`${path}/scale`, { spec: { replicas } });
    return `${name} is scaled to ${replicas}.`;
  };
  const restart = async () => {
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
    if (object.spec.paused) throw new Error("The rollout is paused, so a restart would have no effect.");
    await patch(path, { spec: { template: { metadata: { annotations } } } });
    return `${name} restarts.`;
  };
  const isCordoned = object.spec?.unschedulable;
  const cordon = async () => {
    await patch(path, { spec: { unschedulable: !isCordoned } });
    return `${name} is ${isCordoned ? "uncordoned" : "cordoned"}.`;
  };
  const remove = async () => {
    await call(path, { method: "DELETE", body: { preconditions: { uid }, propagationPolicy: "Background" } });
    location.hash = listPage(resource);
    return `${name} is being deleted.`;
  };
  return (
    <>
      {isKnown(resource, "deployments", "statefulsets", "replicasets") && (
        <Action label="Scale" question={`Scale ${name}`} act={scale}>
          <label class="field">
            Replicas
            <input
              name="replicas"
              type="number"
              min={0}
              max={2 ** 31 - 1}
              required
              defaultValue={object.spec.replicas}
            />
          </label>
        </Action>
      )}
      {isKnown(resource, ...ROLLED) && (
        <Action label="Restart" question={`Restart ${name}?`} act={restart}>
          <p>Its pods are replaced with a rolling update.</p>
        </Action>
      )}
      {isKnown(resource, "nodes") && (
        <Action
          label={isCordoned ? "Uncordon" : "Cordon"}
          question={`${isCordoned ? "Allow" : "Stop"} new pods on ${name}?`}
          act={cordon}
        />
      )}
      {isKnown(resource, "nodes") && <Drain node={name} />}
      {isKnown(resource, "plugins") && <PluginActions plugin={object} />}
      <Action label="Delete" class="danger" question={`Delete the ${resource.kind} ${name}?`} act={remove}>
        <p>The objects that it owns are also deleted.</p>
      </Action>
    </>
  );
}

export function ObjectPage({
  resource,
  namespace,
  name,
  tab,
}: {
  resource: Resource;
  namespace: string;
  name: string;
  tab: string;
}) {
  const live = useObject(resource, namespace, name);
  const state = live.value && stateOf({ resource, object: live.value });
  const above = (
    <>
      <a href={listPage(resource)}>{resource.title}</a> {namespace && `/ ${namespace}`} {state && <Badge {...state} />}
    </>
  );
  return (
    <>
      <Head title={name} above={above}>
        {live.value && <Actions resource={resource} object={live.value} />}
      </Head>
      <Loaded live={live}>
        {(object) => {
          const all = tabs({ resource, object });
          const current = Object.hasOwn(all, tab) ? tab : "";
          return (
            <>
              <nav class="tabs" aria-label="Views">
                {Object.entries(all).map(([id, [title]]) => (
                  <a
                    href={objectPage(resource, object.metadata, id)}
                    aria-current={id === current ? "page" : undefined}>
                    {title}
                  </a>
                ))}
              </nav>
              <div class="stack" key={`${object.metadata.uid}/${current}`}>
                {all[current][1]()}
              </div>
            </>
          );
        }}
      </Loaded>
    </>
  );
}
