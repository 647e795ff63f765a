// The hierarchy of queues.
import type { Budget, Queue } from "../responses";
import { amounts, amountText, Badge, Card, Meter, None, number, objectPage, resourceNames } from "../shared";
import { resourceTitle, Table, useState } from "../shared";
import { pageWith, type View } from "./common";

const FIRST_ROWS = 12;
const TONES: Record<string, string> = { Ready: "good", Paused: "warn", Pending: "plain" };

function Share({ name, queue: { spec, status } }: { name: string; queue: Queue }) {
  const [used = 0, guaranteed, limit] = [status.allocated, spec.guaranteed, spec.limit].map((it) => amounts(it)[name]);
  return (
    <td>
      <Meter name={name} value={used} of={limit} />
      {guaranteed !== undefined && <small>{amountText(name, guaranteed)} guaranteed</small>}
    </td>
  );
}

const budgetText = ({ hours, resource, period, perUser }: Budget) =>
  `${number(hours)} ${resourceTitle(resource)} hours per ${perUser ? "user and " : ""}${period.toLowerCase()}`;

/** The status does not say how much of a GPU type is in use, so its limit has no meter. */
const isGpuType = (name: string) => name.startsWith("gpu:");

const limitText = ([name, value]: [string, number]) => `at most ${amountText(name, value)} ${resourceTitle(name)}`;

const otherLimits = ({ spec }: Queue) => [
  ...Object.entries(amounts(spec.limit))
    .filter(([name]) => isGpuType(name))
    .map(limitText),
  ...Object.entries(amounts(spec.userLimit)).map((entry) => `${limitText(entry)} per user`),
  spec.maxTimeLimit && `at most ${spec.maxTimeLimit} per job`,
  ...spec.budgets.map(budgetText),
];

export function Tree({ view }: { view: View }) {
  const { queues, queueCount } = view.data;
  const [isComplete, setComplete] = useState(false);
  if (!queues.length)
    return (
      <p class="card empty">
        There are no queues. An administrator creates a BatchQueue, and users add the label orlop.dev/queue to a Job.
      </p>
    );
  const shown = isComplete ? queues : queues.slice(0, FIRST_ROWS);
  const lists: Record<string, unknown>[] = shown.flatMap(({ spec, status }) => [
    { ...status.allocated, pods: undefined },
    spec.guaranteed,
    spec.limit,
  ]);
  const mentioned = new Set(
    lists.flatMap((list) => Object.keys(list).filter((name) => list[name] !== undefined && !isGpuType(name))),
  );
  const names = [...new Set([...resourceNames().filter((name) => mentioned.has(name)), ...[...mentioned].sort()])];
  const heads = ["Queue", "State", "Running", "Waiting", ...names.map(resourceTitle), "Other limits"];
  return (
    <Card title="Queues" side={<span class="muted">allocated / limit</span>}>
      <Table label="Queues" heads={heads} class="hierarchy">
        {shown.map((queue) => {
          const { name, depth, state, status } = queue;
          const limits = otherLimits(queue);
          return (
            <tr key={name}>
              <th scope="row" style={{ "--depth": Math.min(8, depth - queues[0].depth) }}>
                <a href={pageWith(view, { queue: name })}>{name}</a>
              </th>
              <td>
                <a href={objectPage({ group: "orlop.dev", name: "batchqueues" }, { name })}>
                  <Badge state={state} tone={TONES[state] ?? "bad"} />
                </a>
              </td>
              <td>{number(status.running)}</td>
              <td>{number(status.waiting)}</td>
              {names.map((name) => (
                <Share name={name} queue={queue} />
              ))}
              <td>{limits.some(Boolean) ? limits.map((text) => text && <div>{text}</div>) : <None />}</td>
            </tr>
          );
        })}
      </Table>
      {[...new Set(shown.map(({ problem }) => problem))].map(
        (problem) =>
          problem && (
            <p class="notice">
              {shown
                .filter((queue) => queue.problem === problem)
                .map(({ name }) => name)
                .join(", ")}
              : {problem}
            </p>
          ),
      )}
      {shown.length < queueCount && (
        <div class="row">
          <span class="muted">
            {number(shown.length)} of {number(queueCount)} queues
          </span>
          {shown.length < queues.length && <button onClick={() => setComplete(true)}>Show more queues</button>}
        </div>
      )}
    </Card>
  );
}
