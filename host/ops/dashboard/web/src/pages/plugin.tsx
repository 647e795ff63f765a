// A plugin: what decides, what is being tried, and the ways forward and back, as `orlop plugin` goes them.
import { patch, type Json } from "../api";
import { useList } from "../live";
import { known, pathOfObject } from "../resources";
import { Age, Badge, Card, Facts, Loaded, number, Problem, Table, tell, useWork } from "../ui";
import { EventsOf } from "./summary";

const isTried = ({ status }: Json) => ["Shadow", "Canary"].includes(status?.state);
const isGood = ({ stage }: Json) => !["Refused", "RolledBack"].includes(stage);

/** The newest first. From the table, for the objects have whole modules in them. */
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
  const change = (spec: Json, done: string) => () =>
    work.run(async () => {
      // One click acts on what was seen, and not on a revision that came meanwhile.
      const steps: Json[] = [{ op: "test", path: "/metadata/generation", value: plugin.metadata.generation }];
      for (const [name, value] of Object.entries(spec)) {
        if (value !== null) steps.push({ op: "add", path: `/spec/${name}`, value });
        else if (name in plugin.spec) steps.push({ op: "remove", path: `/spec/${name}` });
      }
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
  const to = active && isTried(plugin) ? active : revisions?.find((r) => r.number < active && isGood(r))?.number;
  return (
    <>
      <Problem error={error} />
      {isTried(plugin) && (
        <button
          class="primary"
          onClick={change({ rollout: null }, `Revision ${status.candidateRevision} is promoted.`)}>
          Promote
        </button>
      )}
      {to ? (
        <button onClick={change({ revision: to }, `${metadata.name} goes back to revision ${to}.`)}>
          Roll back to {to}
        </button>
      ) : (
        revisions &&
        !spec.source?.builtin &&
        spec.enabled !== false && (
          <button onClick={change({ enabled: false }, `${metadata.name} is switched off.`)}>Switch off</button>
        )
      )}
      {(spec.revision > 0 || spec.enabled === false) && (
        <button onClick={change({ revision: null, enabled: null }, `${metadata.name} runs as its spec says.`)}>
          {spec.revision ? "Undo the rollback" : "Switch on"}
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

const micros = (times: Json) => times?.p99 > 0 && `${number(times.mean)} µs, 99 in 100 within ${number(times.p99)} µs`;

function Trial({ title, figures }: Json) {
  const { revision, compared, differences, percent, requests, failures, differencesAt = {}, examples = [] } = figures;
  const share = compared > 0 ? ` (${((100 * differences) / compared).toFixed(1)} %)` : "";
  const at = ([hook, { inputs, nodes }]: [string, Json]) => (
    <span class="chip">
      {hook}: {number(inputs)}
      {nodes > 0 && `, about ${number(nodes)} nodes`}
    </span>
  );
  const facts = {
    "Compared with": figures.comparedWith === "nothing" && "its absence",
    "Differences at": Object.entries(differencesAt ?? {}).map(at),
    "Not compared": figures.notCompared?.join(", "),
    "Left out under load": figures.dropped || undefined,
    "Time of the candidate": micros(figures.candidateMicroseconds),
    "Time of the active one": micros(figures.activeMicroseconds),
  };
  return (
    <Card title={`${title}: revision ${revision}`}>
      <div class="tiles">
        {compared !== undefined && <Figure name="Decisions compared" value={compared} />}
        {compared !== undefined && <Figure name="Decided otherwise" value={number(differences) + share} />}
        {percent !== undefined && <Figure name="Its share" value={`${percent} %`} />}
        {percent !== undefined && <Figure name="Decisions" value={requests} />}
        <Figure name="Failures" value={failures} />
      </div>
      <Facts of={facts} />
      {examples?.length > 0 && (
        <Table label="Differences" heads={["Asked about", "The active one", "The candidate"]}>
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
  const facts = {
    Plugin: status.plugin,
    Kind: status.kind,
    Source: spec.source?.builtin ? "built in" : (spec.source?.image ?? spec.source?.file ?? "in the object"),
    Profiles: status.profiles && (status.profiles.join(", ") || `none: orlop plugin enable ${plugin.metadata.name}`),
    Failures: status.failures,
    Message: status.message,
  };
  return (
    <>
      <div class="card">
        <Facts of={facts} />
      </div>
      {status.canary && <Trial title="Canary" figures={status.canary} />}
      {status.shadow && <Trial title="Shadow" figures={status.shadow} />}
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
                      <button onClick={change({ revision: number }, `Revision ${number} is put to work.`)}>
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
