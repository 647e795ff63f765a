// The cluster's health. The server computes the counts, so the response is about a kilobyte for any cluster size.
import { usePolled } from "../live";
import { known, listPage, objectPage } from "../resources";
import type { ObjectCounts, StateCounts } from "../responses";
import { Card, Head, Icon, Loaded, number, plural, toneOf } from "../ui";
import { Charts } from "./charts";
import { Events } from "./events";
import { Quotas } from "./quotas";

const ORDER =
  "nodes pods deployments statefulsets daemonsets jobs services persistentvolumeclaims resourcequotas plugins".split(
    " ",
  );
const TONES = ["good", "info", "plain", "warn", "bad"];

function Tile({ name, counts }: { name: string; counts: StateCounts | null }) {
  const states = Object.entries(counts?.states ?? {});
  const tone = (state: string) => (name === "jobs" && state === "Suspended" ? "info" : toneOf(state));
  states.sort(([a], [b]) => TONES.indexOf(tone(a)) - TONES.indexOf(tone(b)));
  return (
    <a class="card tile" href={listPage(known(name))}>
      <span class="muted">{known(name).title}</span>
      <strong>{counts ? number(states.reduce((sum, [, count]) => sum + count, 0)) : "…"}</strong>
      <span class="bar">
        {states.map(([state, count]) => (
          <span class={tone(state)} style={{ flexGrow: count }} />
        ))}
      </span>
      <span class="legend">
        {states.map(([state, count]) => (
          <span class={tone(state)}>
            {number(count)} {state.replace("RolledBack", "rolled back").toLowerCase()}{" "}
          </span>
        ))}
      </span>
    </a>
  );
}

function Troubles({ name, counts }: { name: string; counts: StateCounts }) {
  const resource = known(name);
  return (
    <>
      {counts.troubles.map((trouble) => (
        <li>
          <span class="muted">{resource.kind.replace("PersistentVolume", "")}</span>
          <a href={objectPage(resource, trouble, /nodes are available|^no nodes/.test(trouble.why) ? "why" : "")}>
            {trouble.namespace && `${trouble.namespace}/`}
            {trouble.name}
          </a>
          <span>{trouble.why}</span>
        </li>
      ))}
      {counts.troubled > counts.troubles.length && (
        <li>
          <span />
          <a href={listPage(resource)}>
            and {number(counts.troubled - counts.troubles.length)} more {resource.title.toLowerCase()}
          </a>
        </li>
      )}
    </>
  );
}

function Verdict({ all, isStale }: { all: ObjectCounts; isStale: boolean }) {
  const names = ORDER.filter((name) => name in all);
  const troubled = names.filter((name) => all[name]?.troubled);
  const count = troubled.reduce((sum, name) => sum + all[name]!.troubled, 0);
  const inWords = (name: string) => plural(all[name]!.troubled, known(name).kind);
  const [tone, title, detail] = isStale
    ? ["plain", "Unknown", "The cluster is not responding."]
    : count
      ? ["warn", `${plural(count, "thing")} need${count === 1 ? "s" : ""} attention`, troubled.map(inWords).join(", ")]
      : !names.length
        ? [
            "plain",
            "Nothing to show",
            "You do not have permission to list anything here. Enter one of your namespaces above.",
          ]
        : names.some((name) => !all[name])
          ? ["plain", "Counting…", "No problems found so far."]
          : [
              "good",
              "Healthy",
              names.length < ORDER.length ? "For the resources that you can list." : "Nothing needs attention.",
            ];
  return (
    <div class={`verdict ${tone}`}>
      <Icon name={tone === "good" ? "good" : "warn"} />
      <div>
        <h2 aria-live="polite">{title}</h2>
        <p>{detail}</p>
      </div>
    </div>
  );
}

export function Overview({ namespace }: { namespace: string }) {
  const live = usePolled<ObjectCounts>("api/overview", { namespace }, (all) =>
    Object.values(all).includes(null) ? 100 : 2000,
  );
  return (
    <>
      <Head title={namespace ? `Overview of ${namespace}` : "Overview"} />
      <Loaded live={live}>
        {(all) => (
          <>
            <Verdict all={all} isStale={!!live.error} />
            <div class="tiles counts">
              {ORDER.map((name) => name in all && <Tile name={name} counts={all[name]} />)}
            </div>
            {ORDER.some((name) => all[name]?.troubled) && (
              <Card title="Needs attention">
                <ul class="troubles">
                  {ORDER.map((name) => all[name] && <Troubles name={name} counts={all[name]} />)}
                </ul>
              </Card>
            )}
            {namespace && <Quotas namespace={namespace} />}
            <Charts />
            <Events title="Warnings" selection={{ namespace, fields: "type=Warning", limit: 100 }} most={8} named />
          </>
        )}
      </Loaded>
    </>
  );
}
