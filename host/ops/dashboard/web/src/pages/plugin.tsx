// A plugin's active and candidate revisions, with promotion and rollback as in `orlop plugin`.
import { patch, type Json } from "../api";
import { useList } from "../live";
import { known, pathOfObject } from "../resources";
import { Age, Badge, Card, Facts, Loaded, number, Problem, Table, tell, useWork } from "../ui";
import { EventsOf } from "./summary";

const isTried = ({ status }: Json) => ["Shadow", "Canary"].includes(status?.state);

/** Whether `spec.rollout` is what `apply --shadow` of release 0.3.0 has written, and not the user's setting. */
const hasLegacyPause = ({ spec: { rollout = {} }, metadata }: Json) =>
  JSON.stringify([rollout?.shadow, rollout?.paused, Object.keys(rollout ?? {}).length]) === "[{},true,2]" &&
  metadata.managedFields?.some((it: Json) => it.manager === "orlop-plugin" && it.fieldsV1?.["f:spec"]?.["f:rollout"]);

/** The revision that was active before. A leader of an earlier release leaves the history outdated. */
const previous = ({ activeHistory = [], activeRevision }: Json) =>
  activeRevision && activeHistory[0] === activeRevision ? activeHistory[1] : undefined;

/** Newest first. Read as a table, because the objects contain whole modules. */
export function useRevisions({ metadata }: Json) {
  const { value, error } = useList(known("pluginrevisions"), {
    fields: `spec.plugin=${metadata.name}`,
    asTable: true,
    limit: 200,
  });
  const revision = ({ cells, metadata }: Json) => ({
    ...Object.fromEntries(value!.columns.map(({ name }, at) => [name.toLowerCase(), cells[at]])),
    number: Number(metadata.name.split("-").at(-1)),
    metadata,
  });
  return { value: value?.items.map(revision).sort((a, b) => b.number - a.number) as Json[] | undefined, error };
}

function useChange(plugin: Json) {
  const work = useWork();
  const change = (spec: Json, done: string, annotations?: Json) => () =>
    work.run(async () => {
      // A click applies to the revision on the screen, not to one that was created since.
      const steps: Json[] = [{ op: "test", path: "/metadata/generation", value: plugin.metadata.generation }];
      for (const [name, value] of Object.entries(spec)) {
        if (value !== null) steps.push({ op: "add", path: `/spec/${name}`, value });
        else if (name in plugin.spec) steps.push({ op: "remove", path: `/spec/${name}` });
      }
      if (annotations && !plugin.metadata.annotations)
        steps.push({ op: "add", path: "/metadata/annotations", value: {} });
      for (const [name, value] of Object.entries(annotations ?? {}))
        steps.push({ op: "add", path: `/metadata/annotations/${name.replace("/", "~1")}`, value });
      await patch(pathOfObject(known("plugins"), plugin), steps, "json");
      tell(done);
    });
  return { change, error: work.error };
}

export function PluginActions({ plugin }: { plugin: Json }) {
  const { spec, status = {}, metadata } = plugin;
  const { change, error } = useChange(plugin);
  const revisions = useRevisions(plugin).value;
  const active = status.activeRevision ?? 0;
  const isAbandoned = ["RolledBack", "Refused"].includes(status.state) && !spec.revision;
  const isPending = status.observedGeneration < metadata.generation;
  const keepsActive = isTried(plugin) || isAbandoned || isPending;
  const to = active && keepsActive ? active : revisions?.find((r) => r.number === previous(status))?.number;

  // Removing `shadowDigest` starts a generation.
  const promotion = { "orlop.dev/promoted": `${metadata.uid}/${metadata.generation + (spec.shadowDigest ? 1 : 0)}` };
  const promoted = { shadowDigest: null, ...(hasLegacyPause(plugin) && { rollout: null }) };
  const rollback = { "orlop.dev/rollback": `${to}/${metadata.generation}` };
  return (
    <>
      <Problem error={error} />
      {isTried(plugin) && (
        <button
          class="primary"
          onClick={change(promoted, `Revision ${status.candidateRevision} is promoted.`, promotion)}>
          Promote
        </button>
      )}
      {to ? (
        <button onClick={change({ revision: to }, `${metadata.name} is rolling back to revision ${to}.`, rollback)}>
          Roll back to {to}
        </button>
      ) : (
        revisions &&
        !spec.source?.builtin &&
        spec.enabled !== false && (
          <button onClick={change({ enabled: false }, `${metadata.name} is disabled.`)}>Disable</button>
        )
      )}
      {(spec.revision > 0 || spec.enabled === false) && (
        <button onClick={change({ revision: null, enabled: null }, `${metadata.name} follows its spec again.`)}>
          {spec.revision ? "Undo rollback" : "Enable"}
        </button>
      )}
    </>
  );
}

const Figure = ({ name, value }: Json) => (
  <div class="tile">
    <span class="muted">{name}</span>
    <strong>{typeof value === "number" ? number(value) : value}</strong>
  </div>
);

const micros = (times: Json) => times?.p99 > 0 && `${number(times.mean)} µs mean, p99 ${number(times.p99)} µs`;

function Trial({ title, figures, isPlanner }: Json) {
  const { revision, compared, differences, percent, requests, failures, differencesAt = {}, examples = [] } = figures;
  const share = compared > 0 ? ` (${((100 * differences) / compared).toFixed(1)} %)` : "";
  const at = ([hook, { inputs, nodes }]: [string, Json]) => (
    <span class="chip">
      {hook}: {number(inputs)}
      {nodes > 0 && `, about ${number(nodes)} nodes`}
    </span>
  );
  const facts = {
    "Compared with": figures.comparedWith === "nothing" ? "no plugin" : figures.comparedWith,
    "Differences at": Object.entries(differencesAt ?? {}).map(at),
    "Not compared": figures.notCompared?.join(", "),
    "Dropped under load": figures.dropped || undefined,
    "Candidate latency": micros(figures.candidateMicroseconds),
    "Active latency": micros(figures.activeMicroseconds),
  };
  return (
    <Card title={`${title}: revision ${revision}`}>
      <div class="tiles">
        {compared !== undefined && <Figure name={`${isPlanner ? "Passes" : "Decisions"} compared`} value={compared} />}
        {compared !== undefined && (
          <Figure name={`Different ${isPlanner ? "passes" : "decisions"}`} value={number(differences) + share} />
        )}
        {percent !== undefined && <Figure name="Canary share" value={`${percent} %`} />}
        {percent !== undefined && <Figure name="Decisions" value={requests} />}
        <Figure name="Failures" value={failures} />
      </div>
      <Facts of={facts} />
      {examples?.length > 0 && (
        <Table label="Differences" heads={["Input", "Active revision", "Candidate revision"]}>
          {examples.map(({ key, active, candidate }: Json) => (
            <tr>
              <td class="long">{key}</td>
              <td class="long">{active}</td>
              <td class="long">{candidate}</td>
            </tr>
          ))}
        </Table>
      )}
    </Card>
  );
}

export function Plugin({ plugin }: { plugin: Json }) {
  const { spec, status = {} } = plugin;
  const { change, error } = useChange(plugin);
  const revisions = useRevisions(plugin);
  const isPlanner = status.kind === "planner";
  const facts = {
    Plugin: status.plugin,
    Kind: status.kind,
    Plan: isPlanner && <a href="#/queues">Queues</a>,
    Source: spec.source?.builtin
      ? "built in"
      : (spec.source?.program?.main ?? spec.source?.image ?? spec.source?.file ?? "inline"),
    Profiles: status.profiles && (status.profiles.join(", ") || `none: orlop plugin enable ${plugin.metadata.name}`),
    Failures: status.failures,
    Message: status.message,
    Masters: status.state !== "Degraded" && status.conditions?.find((c: Json) => c.type === "MastersAgree")?.message,
  };
  return (
    <>
      <div class="card">
        <Facts of={facts} />
      </div>
      {status.canary && <Trial title="Canary" figures={status.canary} />}
      {status.shadow && <Trial title="Shadow" figures={status.shadow} isPlanner={isPlanner} />}
      <Card title="Revisions">
        <Problem error={error} />
        <Loaded live={revisions}>
          {(all) => (
            <Table label="Revisions" heads={["Revision", "Stage", "Digest", "Age", "Use"]}>
              {all.map(({ number, stage, digest, metadata }) => (
                <tr key={number}>
                  <th scope="row">{number}</th>
                  <td>{stage && <Badge state={stage} />}</td>
                  <td>
                    <code>{digest?.slice(0, 19)}</code>
                  </td>
                  <td>
                    <Age since={metadata.creationTimestamp} />
                  </td>
                  <td>
                    {![status.activeRevision, status.candidateRevision].includes(number) && stage !== "Refused" && (
                      <button onClick={change({ revision: number }, `Revision ${number} is being activated.`)}>
                        Run revision {number}
                      </button>
                    )}
                  </td>
                </tr>
              ))}
            </Table>
          )}
        </Loaded>
      </Card>
      <EventsOf object={plugin} />
    </>
  );
}
