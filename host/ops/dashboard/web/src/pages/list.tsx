// Lists of any type, paginated, with the server's table columns.
import { useState } from "preact/hooks";
import type { Json } from "../api";
import { keyOf, useAnswer, useList, type Page, type Selection } from "../live";
import { discover, isKnown, known, listPage, objectPage, type Resource } from "../resources";
import { Age, Badge, Card, Head, Loaded, number, Table } from "../ui";
import { EventTable } from "./events";
import { LogsOfPods } from "./logs";

function Cell({ column, value, item }: Json) {
  if (column.name === "Age") return <Age since={item.metadata.creationTimestamp} />;
  if (value == null || /^<(none|unknown|unset)>$|^$/.test(value)) return <span class="muted">–</span>;
  if (["Status", "State", "Stage"].includes(column.name)) return <Badge state={String(value)} />;
  if (column.name === "Node") return <a href={objectPage(known("nodes"), { name: value })}>{value}</a>;
  return <>{typeof value === "object" ? JSON.stringify(value) : String(value)}</>;
}

function Rows({ resource, page, namespace }: { resource: Resource; page: Page; namespace?: string }) {
  if (!page.items.length) return <p class="empty">No {resource.title} here.</p>;
  const wide = isKnown(resource, "pods") ? ["IP", "Node"] : isKnown(resource, "nodes") ? ["Internal-IP"] : [];
  const columns = page.columns
    .map((column, at) => ({ ...column, at }))
    .filter(({ name, priority }) => name !== "Name" && (!priority || wide.includes(name)));
  const isSpread = resource.namespaced && !namespace;
  return (
    <Table label={resource.title} heads={["Name", ...(isSpread ? ["Namespace"] : []), ...columns.map((c) => c.name)]}>
      {page.items.map((item) => (
        <tr key={keyOf(item)}>
          <th scope="row">
            <a href={objectPage(resource, item.metadata)}>{item.metadata.name}</a>
          </th>
          {isSpread && <td>{item.metadata.namespace}</td>}
          {columns.map((column) => (
            <td class={column.name === "Message" ? "long" : ""}>
              <Cell column={column} value={item.cells[column.at]} item={item} />
            </td>
          ))}
        </tr>
      ))}
    </Table>
  );
}

export function Paged({ resource, selection }: { resource: Resource; selection: Selection }) {
  const [starts, setStarts] = useState<string[]>([]);
  const areEvents = isKnown(resource, "events");
  const limit = areEvents ? 250 : isKnown(resource, "plugins") ? 200 : 50;
  const live = useList(resource, { ...selection, after: starts.at(-1), limit, asTable: !areEvents });
  // Rollouts and failures must stand out from the healthy plugins.
  const isQuiet = (item: Json) => +item.cells.includes("Active");
  const ordered = (page: Page) =>
    isKnown(resource, "plugins") ? { ...page, items: page.items.toSorted((a, b) => isQuiet(a) - isQuiet(b)) } : page;
  return (
    <Loaded live={live}>
      {(page) => (
        <>
          {areEvents ? (
            <EventTable items={page.items} named />
          ) : (
            <Rows resource={resource} page={ordered(page)} namespace={selection.namespace} />
          )}
          {(page.next || starts.length > 0) && (
            <div class="row end pager">
              <span class="muted">
                Page {starts.length + 1}
                {page.remaining && ` · ${number(page.remaining)} more`}
              </span>
              <button disabled={!starts.length} onClick={() => setStarts(starts.slice(0, -1))}>
                Previous
              </button>
              <button disabled={!page.next} onClick={() => setStarts([...starts, page.next!])}>
                Next
              </button>
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

export function List({ resource, namespace, query }: { resource: Resource; namespace: string; query: Json }) {
  const { filter = "", logs } = query;
  // A field selector starts with a standard top-level field. Commas in parentheses are part of a label set.
  const terms: string[] = filter.split(/,(?![^(]*\))/).map((term: string) => term.trim());
  const isField = (term: string) =>
    /^((metadata|spec|status|involvedObject)\.[\w.]+)!?=/.test(term) ||
    (isKnown(resource, "events") && /^(type|reason)!?=/.test(term));
  const selection = {
    namespace,
    labels: terms.filter((t) => !isField(t)).join(),
    fields: terms.filter(isField).join(),
  };
  const submit = (event: Event) => {
    event.preventDefault();
    location.hash = listPage(resource, {
      ...query,
      filter: new FormData(event.target as HTMLFormElement).get("filter"),
    });
  };
  return (
    <>
      <Head title={resource.title} above={resource.namespaced && (namespace || "All namespaces")}>
        <form onSubmit={submit}>
          <input
            key={filter}
            type="search"
            name="filter"
            class="filter"
            aria-label="Filter by labels and fields"
            placeholder="Filter: app=web, metadata.name!=x"
            defaultValue={filter}
          />
        </form>
        {isKnown(resource, "pods") && (
          <a class="button" href={listPage(resource, { ...query, logs: logs ? "" : 1 })}>
            {logs ? "Show the list" : "Follow logs"}
          </a>
        )}
      </Head>
      {logs ? (
        <LogsOfPods selection={selection} />
      ) : (
        <div class="card">
          <Paged key={JSON.stringify([resource, selection])} resource={resource} selection={selection} />
        </div>
      )}
    </>
  );
}

export function Kinds() {
  const live = useAnswer([], () => discover(0));
  return (
    <>
      <Head title="All kinds" />
      <Loaded live={live}>
        {(all) => (
          <div class="columns">
            {[...new Set(all.map((resource) => resource.group))].map((group) => (
              <Card title={group || "core"}>
                <ul class="bare">
                  {all
                    .filter((resource) => resource.group === group && !resource.isOther)
                    .map((resource) => (
                      <li>
                        <a href={listPage(resource)}>{resource.kind}</a>
                      </li>
                    ))}
                </ul>
              </Card>
            ))}
          </div>
        )}
      </Loaded>
    </>
  );
}
