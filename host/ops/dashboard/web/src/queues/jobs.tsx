// The table of jobs, the explanation of one job, and the actions of `orlop queue`.
import type { Json, Query } from "../api";
import type { Job, JobOutcome, JobPhase } from "../responses";
import { Action, Badge, call, Card, Facts, find, hasCode, known, None, number, objectPage, patch } from "../shared";
import { pathOf, plural, Problem, referencePage, Table, tell, useWork, withCode } from "../shared";
import { duration, keyOf, pageWith, relative, type View } from "./common";

const PAGE = 50;
const TONES: Record<JobPhase, string> = {
  Running: "good",
  Waiting: "info",
  Held: "warn",
  Blocked: "bad",
  Terminating: "warn",
  Finished: "plain",
};
const OUTCOMES: Record<JobOutcome, string> = { Succeeded: "good", Failed: "bad", TimedOut: "bad", Cancelled: "plain" };

/** Returns whether the owner was deleted. Whoever creates a pod can name any owner, so it must be in the namespace. */
async function deleteOwner({ namespace, owner: { apiVersion, kind, name, uid } }: Job) {
  const group = apiVersion.split("/").at(-2) ?? "";
  const resource = uid && (await find((resource) => resource.group === group && resource.kind === kind));
  if (!resource || !resource.namespaced) return false;
  const body = { preconditions: { uid }, propagationPolicy: "Background" };
  return call(pathOf(resource, namespace, name), { method: "DELETE", body }).then(
    () => true,
    (error) => (hasCode(error, 404, 409) ? false : Promise.reject(error)),
  );
}

function Actions({ job, view }: { job: Job; view: View }) {
  const { namespace, name, hold, owner, phase } = job;
  const work = useWork();
  const toggle = async () => {
    await patch(pathOf(known("queuedjobs"), namespace, name), { spec: { hold: !hold } });
    tell(`${name} is ${hold ? "released" : "held"}.`);
    view.list({ changed: Date.now() });
  };
  const cancel = async () => {
    // A PodGroup does not own its pods.
    if ((await deleteOwner(job)) && owner.kind !== "PodGroup") return `${name} is cancelled.`;
    const query = { labelSelector: `orlop.dev/queued-job=${name}` };
    const { items } = await call(pathOf(known("pods"), namespace), { method: "DELETE", query });
    const owners: Json[] = items.flatMap(({ metadata }: Json) => metadata.ownerReferences ?? []);
    const other = owners.find(({ controller, uid }) => controller && uid !== owner.uid);
    const warning = other ? ` Delete the ${other.kind} ${other.name} too, or it may replace them.` : "";
    return `Deleted ${plural(items.length, "pod")} of ${name}.${warning}`;
  };
  if (phase === "Finished") return null;
  return (
    <div class="row actions">
      {(hold || job.waitingPods > 0) && (
        <button aria-busy={work.isBusy} onClick={() => work.run(toggle)}>
          {hold ? "Release" : "Hold"}
        </button>
      )}
      <Action label="Cancel job" dismiss="Keep job" class="danger" question={`Cancel ${name}?`} act={cancel}>
        <p>
          This deletes {owner.uid && [<strong>{`the ${owner.kind} ${owner.name}`}</strong>, " and "]}its pods in the
          namespace {namespace}.
        </p>
      </Action>
      <Problem error={work.error} />
    </div>
  );
}

export function Selected({ view }: { view: View }) {
  const close = <a href={pageWith(view, { job: undefined })}>Close</a>;
  if (!view.data.selected)
    return (
      <p class="notice">
        The job {view.query.job} was not found. It is not in a queue yet, its record has expired, or you may not read
        it. {close}
      </p>
    );
  const { job, advice } = view.data.selected;
  const { owner, namespace } = job;
  const facts = {
    Owner: owner.uid && (
      <a href={referencePage({ ...owner, namespace })}>
        {owner.kind} {owner.name}
      </a>
    ),
    Pods: (
      <a href={`#/core/pods?${new URLSearchParams({ namespace, filter: `orlop.dev/queued-job=${job.name}` })}`}>
        {job.outcome
          ? `${number(job.succeededPods ?? 0)} succeeded, ${number(job.failedPods ?? 0)} failed`
          : `${number(job.runningPods)} running, ${number(job.waitingPods)} waiting`}
      </a>
    ),
    User: job.user,
    QueuedJob: <a href={objectPage(known("queuedjobs"), job)}>{job.name}</a>,
  };
  return (
    <Card title={keyOf(job)} side={close}>
      <p class="lead">{advice.summary}</p>
      {advice.details.map((text) => (
        <p>{text}</p>
      ))}
      {advice.hints.map((text) => (
        <p class="notice">{withCode(text)}</p>
      ))}
      <Facts of={facts} />
      <Actions key={keyOf(job)} job={job} view={view} />
    </Card>
  );
}

function Start({ job: { phase, startTime = "", expectedStartTime = "" }, now }: { job: Job; now: number }) {
  const expected = phase === "Waiting" && Math.max(now, Date.parse(expectedStartTime));
  const time = /Running|Terminating/.test(phase) ? Date.parse(startTime) : expected;
  return time ? <time title={new Date(time).toLocaleString()}>{relative(time, now)}</time> : <None />;
}

function ActiveCells({ job, now }: { job: Job; now: number }) {
  return (
    <>
      <td>
        <Badge state={job.phase} tone={TONES[job.phase]} />
      </td>
      <td>{job.position ? number(job.position) : <None />}</td>
      <td>
        <Start job={job} now={now} />
      </td>
      <td title={job.message}>{job.reason ?? <None />}</td>
      <td>{job.timeLimit ?? <None />}</td>
    </>
  );
}

function FinishedCells({ job, now }: { job: Job; now: number }) {
  const start = Date.parse(job.startTime ?? "");
  const end = Date.parse(job.endTime ?? "");
  const hours = Object.entries(job.hours ?? {}).filter(([name]) => name !== "pods");
  return (
    <>
      <td title={job.message}>
        <Badge state={job.outcome ?? job.phase} tone={job.outcome ? OUTCOMES[job.outcome] : "plain"} />
      </td>
      <td>{job.exitCode ?? <None />}</td>
      <td>{end ? <time title={new Date(end).toLocaleString()}>{relative(end, now)}</time> : <None />}</td>
      <td>{start && end ? duration(end - start) : <None />}</td>
      <td>{hours.map(([name, used]) => `${name}=${Number(used).toFixed(2)}`).join(", ") || <None />}</td>
    </>
  );
}

export function Jobs({ view }: { view: View }) {
  const { jobs, phases, offset, total, now } = view.data;
  const go = (changes: Query) => () => view.list(changes);
  const chosen = view.phase;
  const filters = (
    <div class="switch" role="group" aria-label="Phase">
      {["", ...Object.keys(TONES).filter((phase) => phases[phase] || [chosen, "Finished"].includes(phase))].map(
        (phase) => (
          <button aria-pressed={phase === chosen} onClick={go({ phase, offset: undefined })}>
            {phases[phase] ? `${phase} ${number(phases[phase])}` : phase || "Active"}
          </button>
        ),
      )}
    </div>
  );

  const areFinished = jobs[0]?.phase === "Finished";
  const Cells = areFinished ? FinishedCells : ActiveCells;
  const heads = areFinished
    ? ["Job", "Outcome", "Exit code", "Ended", "Run time", "Hours", "Queue", "User"]
    : ["Job", "Phase", "Position", "Start", "Reason", "Time limit", "Queue", "User", "Actions"];
  return (
    <Card title="Jobs" side={filters}>
      {jobs.length ? (
        <Table label="Jobs" heads={heads}>
          {jobs.map((job) => (
            <tr key={keyOf(job)}>
              <th scope="row">
                <a href={pageWith(view, { job: keyOf(job) })}>{view.namespace ? job.name : keyOf(job)}</a>
              </th>
              <Cells job={job} now={Date.parse(now)} />
              <td>{job.queue}</td>
              <td class="submitter" title={job.user}>
                {job.user}
              </td>
              {!areFinished && (
                <td>
                  <Actions job={job} view={view} />
                </td>
              )}
            </tr>
          ))}
        </Table>
      ) : (
        <p class="empty">No jobs.</p>
      )}
      {total > PAGE && (
        <div class="row end">
          <span class="muted">
            {number(offset + 1)}–{number(offset + jobs.length)} of {number(total)}
          </span>
          <button disabled={!offset} onClick={go({ offset: Math.max(0, offset - PAGE) })}>
            Previous
          </button>
          <button disabled={offset + PAGE >= total} onClick={go({ offset: offset + PAGE })}>
            Next
          </button>
        </div>
      )}
    </Card>
  );
}
