// Simulates the cluster's history with another revision of a scheduler plugin or planner, or without the plugin.
import { useState } from "preact/hooks";
import { call, type Json, type Query } from "../api";
import { useAnswer } from "../live";
import type { Metric, SimulationReport } from "../responses";
import { Card, Loaded, Problem, Table } from "../ui";
import { useRevisions } from "./plugin";

const WINDOWS = { "1h": "Last hour", "24h": "Last day", "7d": "Last 7 days", "30d": "Last 30 days" };
const WITHOUT = "without";

function Report({ report: { summary, remarks, variants, metrics } }: { report: SimulationReport<unknown> }) {
  const differs = ({ texts }: Metric) => new Set(texts).size > 1;
  return (
    <Card title="Results">
      <p class="lead">{summary}</p>
      <p class="muted">
        {metrics.some(differs) ? "The rows that differ are highlighted." : "The results are the same."}
      </p>
      <Table label="Results" class="results" heads={["Metric", ...variants.map(({ name }) => name)]}>
        {metrics.map((metric, at) => [
          metric.section !== metrics[at - 1]?.section && (
            <tr>
              <td colSpan={variants.length + 1}>
                <h3>{metric.section}</h3>
              </td>
            </tr>
          ),
          <tr class={differs(metric) ? "differs" : ""}>
            <th scope="row">{metric.name}</th>
            {metric.texts.map((text) => (
              <td>{text}</td>
            ))}
          </tr>,
        ])}
      </Table>
      {remarks.map((remark) => (
        <p class="notice">{remark}</p>
      ))}
    </Card>
  );
}

export function Simulate({ plugin }: { plugin: Json }) {
  const { activeRevision, candidateRevision, profiles } = plugin.status;
  const revisions = useRevisions(plugin);
  const isPlanner = plugin.status.kind === "planner";
  const isDeciding = activeRevision > 0 && profiles?.length > 0;
  const [picked, pick] = useState<string>();
  const choice = picked ?? String(candidateRevision || (isDeciding ? WITHOUT : activeRevision));
  const [period, setPeriod] = useState("7d");
  const [asked, ask] = useState<{ query: Query; at: number }>();
  // Leaving the page or cancelling aborts the request.
  const result = useAnswer([asked], async (signal) =>
    asked ? call<SimulationReport<unknown>>("api/simulate", { method: "POST", query: asked.query, signal }) : null,
  );
  const isRunning = !!asked && !result.value && !result.error;
  const submit = (event: Event) => {
    event.preventDefault();
    if (isRunning) return ask(undefined);
    const { revision, ...others } = Object.fromEntries(new FormData(event.target as HTMLFormElement)) as Json;
    const name = revisions.value!.find(({ number }) => number === (+revision || activeRevision))?.metadata.name;
    ask({ query: { ...others, revision: name, without: revision === WITHOUT ? 1 : undefined }, at: Date.now() });
  };
  return (
    <>
      <Card title="Simulate">
        <p class="muted">
          Runs the scheduler twice over the cluster's recorded pods, in virtual time: as it is configured now, and with{" "}
          {isPlanner ? "this planner for the queued pods" : "your change in every profile"}. It changes nothing in the
          cluster.
        </p>
        <Loaded live={revisions}>
          {(all) => (
            <form class="row fields" onSubmit={submit}>
              <label class="field">
                Change
                <select name="revision" value={choice} onChange={(event) => pick(event.currentTarget.value)} required>
                  {all
                    .filter(({ stage }) => stage !== "Refused")
                    .map(({ number, stage }) => (
                      <option key={number} value={number}>
                        Use revision {number} ({stage})
                      </option>
                    ))}
                  {isDeciding && <option value={WITHOUT}>Disable the plugin</option>}
                </select>
              </label>
              <label class="field">
                History
                <select name="window" value={period} onChange={(event) => setPeriod(event.currentTarget.value)}>
                  {Object.entries(WINDOWS).map(([value, title]) => (
                    <option value={value}>{title}</option>
                  ))}
                </select>
              </label>
              {!isPlanner && (
                <label class="field">
                  Weight
                  <input
                    name="weight"
                    type="number"
                    min={1}
                    max={1_000_000}
                    placeholder="Optional"
                    disabled={choice === WITHOUT}
                  />
                </label>
              )}
              <button class={isRunning ? "" : "primary"}>{isRunning ? "Cancel" : "Simulate"}</button>
            </form>
          )}
        </Loaded>
        <p role="status">{isRunning && "Simulating… This can take up to a minute."}</p>
        <Problem error={result.error} />
        <p class="muted">
          For charts, longer runs and other nodes, use{" "}
          <code>orlop simulate --history 7d --plugin FILE --html report.html</code>.
        </p>
      </Card>
      {result.value && <Report report={result.value} />}
    </>
  );
}
