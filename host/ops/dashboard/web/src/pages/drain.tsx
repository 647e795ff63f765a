// The dialog that shows the plan and the progress of a drain.
import { useEffect, useRef, useState } from "preact/hooks";
import { drain, isOpen, plan, type Risk, type Step } from "../drain";
import { keyOf, useAnswer } from "../live";
import { Badge, Dialog, Loaded, number, plural, Problem, Table, tell, useEvent, useWork } from "../ui";

const RISKS: Record<Risk, [consent: string, warning: string]> = {
  unmanaged: ["Evict pods that no controller will replace", "No controller will replace it."],
  emptyDir: ["Delete the data in emptyDir volumes", "Its emptyDir data will be lost."],
};
/** In the order in which the pods are listed. */
const TONES = {
  Failed: "bad",
  Blocked: "warn",
  Terminating: "info",
  "To evict": "plain",
  Evicted: "good",
  Stays: "plain",
};

function Steps({ steps }: { steps: Step[] }) {
  const rank = ({ state, risks }: Step) => 2 * Object.keys(TONES).indexOf(state) + +!risks.length;
  return (
    <Table label="Pods to drain" class="steps" heads={["Pod", "State", "Message"]}>
      {steps
        .toSorted((a, b) => rank(a) - rank(b))
        .map(({ pod, state, message, risks }) => (
          <tr key={pod.metadata.uid}>
            <th scope="row">{keyOf(pod)}</th>
            <td>
              <Badge state={state} tone={TONES[state]} />
            </td>
            <td class="long">{message ?? (state === "To evict" && risks.map((risk) => RISKS[risk][1]).join(" "))}</td>
          </tr>
        ))}
    </Table>
  );
}

function Draining({ node, onClose }: { node: string; onClose: () => void }) {
  const planned = useAnswer([node], (signal) => plan(node, signal));
  const [progress, setProgress] = useState<Step[]>();
  const [stop, work] = [useRef(new AbortController()).current, useWork()];
  useEffect(() => () => stop.abort(), []);
  useEvent("beforeunload", (event: Event) => work.isBusy && event.preventDefault());
  const submit = (event: Event) => {
    event.preventDefault();
    const allowed = new FormData(event.target as HTMLFormElement).getAll("allow") as Risk[];
    work.run(() => drain(node, allowed, setProgress, stop.signal));
  };
  const close = () => {
    if (work.isBusy) tell(`The drain is stopped. ${node} stays cordoned.`);
    onClose();
  };
  const steps = progress ?? planned.value ?? [];
  const count = (state: Step["state"]) => steps.filter((step) => step.state === state).length;
  const total = steps.length - count("Stays");
  const isDrained = progress && !work.isBusy && count("Evicted") === total;
  const status = isDrained
    ? `${node} is drained. It stays cordoned until you uncordon it.`
    : progress && !steps.some(isOpen) && count("Failed")
      ? `${node} is cordoned, but ${plural(count("Failed"), "pod")} could not be evicted.`
      : work.isBusy
        ? `${number(count("Evicted"))} of ${plural(total, "pod")} evicted. Keep this dialog open.`
        : `Cordons the node and evicts ${plural(total - count("Evicted"), "pod")}, as fast as PodDisruptionBudgets allow.`;
  const risks = (Object.keys(RISKS) as Risk[]).filter((risk) =>
    steps.some((step) => step.state !== "Evicted" && step.risks.includes(risk)),
  );
  return (
    <Dialog label={`Drain ${node}`} class="large" onClose={close} isSticky={work.isBusy}>
      <form class="stack" onSubmit={submit}>
        <h2>Drain {node}</h2>
        <Loaded live={planned}>
          {() => (
            <>
              <p role="status">{status}</p>
              {steps.length > 0 && <Steps steps={steps} />}
              {risks.map((risk) => (
                <label key={risk}>
                  <input type="checkbox" name="allow" value={risk} disabled={work.isBusy} required /> {RISKS[risk][0]}
                </label>
              ))}
            </>
          )}
        </Loaded>
        <Problem error={work.error} />
        <div class="row end">
          <button type="button" onClick={close}>
            {work.isBusy ? "Stop" : progress ? "Close" : "Cancel"}
          </button>
          {!isDrained && (
            <button class="primary danger" disabled={!planned.value || work.isBusy}>
              Drain
            </button>
          )}
        </div>
      </form>
    </Dialog>
  );
}

export function Drain({ node }: { node: string }) {
  const [isShown, show] = useState(false);
  return (
    <>
      <button onClick={() => show(true)}>Drain</button>
      {isShown && <Draining node={node} onClose={() => show(false)} />}
    </>
  );
}
