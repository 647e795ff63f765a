// Lists of any type, paginated, with the server's table columns.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Json } from "../api";
import { hasWords, isBlank, parseFilter, sorted } from "../filter";
import { keyOf, useAnswer, useList, WHOLE, type Page, type Selection } from "../live";
import { discover, isKnown, known, listPage, objectPage, type Resource } from "../resources";
import { Age, Badge, Card, Head, Loaded, None, number, Table } from "../ui";
import { EventTable, when } from "./events";
import { LogsOfPods } from "./logs";
import { fullness, Quota } from "./quotas";
import { ClusterResources, podDigest, useAmountColumns, type Wanted } from "./usage";

export interface Column {
  name: string;
  cell: (item: Json) => ComponentChildren;
  /** What the rows are sorted by. */
  value: (item: Json) => unknown;
  /** A resource amount. The first click sorts the largest first. */
  isAmount?: boolean;
  /** Shown only with “More columns”, like those of `kubectl get -o wide`. */
  isExtra?: boolean;
  class?: string;
}

/** Up to this many objects, one request for the usage of all is cheaper than one for each visible object. */
const MAX_MEASURED = 500;

const isState = (name: string) => /^(Status|State|Stage|Phase)$/i.test(name);

export function Cell({ name, value, tone }: { name: string; value: Json; tone?: string }) {
  if (isBlank(value)) return <None />;
  const text = typeof value === "object" ? JSON.stringify(value) : String(value);
  if (isState(name)) return <Badge state={text} tone={tone} />;
  if (name === "Node" && /^[a-z0-9.-]+$/.test(text))
    return <a href={objectPage(known("nodes"), { name: text })}>{text}</a>;
  return <>{text}</>;
}

/** The name comes first and the status second, so that both fit a phone. */
function columnsOf(resource: Resource, page: Page, selection: Selection, amounts: Column[]): Column[] {
  const is = (name: string) => isKnown(resource, name);
  const printed = page.columns.map(({ name, priority }, at): Column => {
    if (name === "Age")
      return {
        name,
        isExtra: !!priority,
        cell: ({ metadata }) => <Age since={metadata.creationTimestamp} />,
        value: ({ metadata }) => -Date.parse(metadata.creationTimestamp) || null,
      };
    const tone = (value: Json) => (is("jobs") && value === "Suspended" ? "plain" : undefined);
    return {
      name,
      isExtra: is("pods") && name === "Node" ? selection.fields?.startsWith("spec.nodeName=") : !!priority,
      class: name === "Message" ? "long" : isState(name) ? "state" : "",
      cell: ({ cells }) => <Cell name={name} value={cells[at]} tone={tone(cells[at])} />,
      value: ({ cells }) => cells[at],
    };
  });
  const name: Column = {
    name: "Name",
    // A long name wraps if the table would be too wide.
    cell: ({ metadata }) => (
      <a class="name" style={{ "--length": metadata.name.length }} href={objectPage(resource, metadata)}>
        {metadata.name}
      </a>
    ),
    value: ({ metadata }) => metadata.name,
  };
  const namespace = ({ metadata }: Json) => metadata.namespace;
  const quota = {
    name: "Used",
    isAmount: true,
    class: "long",
    cell: (item: Json) => <Quota quota={item} />,
    value: fullness,
  };
  const others = printed.filter(({ name }) => name !== "Name" && (!is("resourcequotas") || name === "Age"));
  const state = others.find(({ name, isExtra }) => isState(name) && !isExtra);
  const rest = others.filter((column) => column !== state);
  return [
    name,
    ...(state ? [state] : []),
    ...(resource.namespaced && !selection.namespace ? [{ name: "Namespace", cell: namespace, value: namespace }] : []),
    ...(is("resourcequotas") ? [quota] : []),
    ...rest.toSpliced(is("pods") ? 2 : 0, 0, ...amounts),
  ];
}

interface RowsProps {
  label: string;
  columns: Column[];
  items: Json[];
  /** A column's name, after a `-` if the order is descending. */
  sort: string;
  onSort: (sort: string) => void;
}

function Rows({ label, columns, items, sort, onSort }: RowsProps) {
  const head = ({ name, isAmount }: Column) => {
    const cycle = isAmount ? [`-${name}`, name, ""] : [name, `-${name}`, ""];
    return (
      <button
        class={`sort ${isAmount ? "amount" : ""}`}
        onClick={() => onSort(cycle[sort ? cycle.indexOf(sort) + 1 : 0])}>
        <span>{name.split(/(?<=\/)/).map((part) => [part, <wbr />])}</span>
      </button>
    );
  };
  const at = columns.findIndex(({ name }) => name === sort.replace(/^-/, ""));
  return (
    <Table label={label} heads={columns.map(head)} order={[at, sort.startsWith("-") ? "descending" : "ascending"]}>
      {items.map((item) => (
        <tr key={keyOf(item)}>
          <th scope="row">{columns[0].cell(item)}</th>
          {columns.slice(1).map((column) => (
            <td class={column.class}>{column.cell(item)}</td>
          ))}
        </tr>
      ))}
    </Table>
  );
}

interface PagedProps {
  resource: Resource;
  selection: Selection;
  /** Parts that each name must contain. */
  words?: string[];
  isFiltered?: boolean;
  /** The order and its setter, if the caller keeps it. */
  sorting?: [string, (sort: string) => void];
}

/** The server pages a list in the order of its keys. A filtered or sorted list is read whole and paged here. */
export function Paged({ resource, selection, words = [], isFiltered, sorting }: PagedProps) {
  const is = (name: string) => isKnown(resource, name);
  const ownSorting = useState("");
  const [sort, onSort] = sorting ?? ownSorting;
  const [isWide, setWide] = useState(false);
  // The last key of each page before this one. Another filter or order starts at the first page.
  const view = JSON.stringify([words, sort]);
  const [position, setPosition] = useState({ view, starts: [] as string[] });
  const starts = position.view === view ? position.starts : [];
  const size = is("events") ? 250 : is("plugins") ? 200 : 50;
  const isWhole = words.length > 0 || !!sort;
  const digest = is("pods")
    ? podDigest
    : is("resourcequotas")
      ? ({ spec, status }: Json) => ({ spec, status })
      : undefined;
  const range = isWhole ? { limit: WHOLE } : { limit: size, after: starts.at(-1) };
  const live = useList(resource, { ...selection, ...range, asTable: !is("events"), digest });

  // The previous rows stay while the next are read, so that a column's button keeps the focus.
  const last = useRef<Page | undefined>(undefined);
  const page = (last.current = live.value ?? (live.error ? undefined : last.current));
  const isLoading = !live.value || live.value.isPartial;
  const wanted = useRef<Wanted | undefined>(undefined);
  const amounts = useAmountColumns(resource, page?.items ?? [], () => wanted.current);
  const columns = page ? columnsOf(resource, page, selection, amounts.columns) : [];
  const sortedBy = columns.find(({ name }) => name === sort.replace(/^-/, ""));
  const matching = useMemo(() => {
    const items = page?.items.filter((item) => hasWords(item, words)) ?? [];
    if (sortedBy) return sorted(items, sortedBy.value, sort.startsWith("-"));
    if (is("events")) return sorted(items, (event) => Date.parse(when(event)), true);
    // Rollouts and failures must stand out from the healthy plugins.
    return is("plugins") ? sorted(items, (item) => +item.cells.includes("Active"), false) : items;
  }, [page, view, ...amounts.versions]);
  const index = isWhole ? Math.min(starts.length, Math.max(0, Math.ceil(matching.length / size) - 1)) : starts.length;
  const items = isWhole ? matching.slice(index * size, (index + 1) * size) : matching.slice(0, 2 * size);
  const remaining = isWhole ? matching.length - index * size - items.length : page?.remaining;
  const hasNext = isWhole ? !!remaining : !!page?.next;
  if (page && !isLoading) {
    const isListed = !isWhole || sortedBy?.name.endsWith(" used") || page.items.length <= MAX_MEASURED;
    wanted.current = {
      selection: isListed ? { ...selection, ...range } : undefined,
      visible: sorted(items, keyOf, false).map(({ metadata }) => metadata),
      isSorted: !!sortedBy?.isAmount,
    };
  }

  const turn = (starts: string[]) => setPosition({ view, starts });
  const status = isLoading
    ? `Loading… ${live.value ? `${number(live.value.items.length)} read` : ""}`
    : isWhole && words.length > 0 && `${number(matching.length)} of ${number(page!.items.length)} match`;
  return (
    <Loaded live={{ value: page, error: live.error }}>
      {(page) => (
        <>
          {isWhole && !isLoading && page.next && (
            <p class="notice">
              Only the first {number(WHOLE)} {resource.title} are filtered and sorted. Select a namespace or a label, or
              use Search, which covers all.
            </p>
          )}
          {!items.length ? (
            !isLoading && (
              <p class="empty">
                No {resource.title} {isFiltered ? "match the filter" : "here"}.
              </p>
            )
          ) : is("events") ? (
            <EventTable items={items} named />
          ) : (
            <Rows
              label={resource.title}
              columns={columns.filter((column) => isWide || !column.isExtra || column === sortedBy)}
              {...{ items, sort, onSort }}
            />
          )}
          {amounts.note}
          <div class="row end pager">
            {items.length > 0 && columns.some(({ isExtra }) => isExtra) && (
              <label class="row muted">
                <input type="checkbox" checked={isWide} onChange={() => setWide(!isWide)} /> More columns
              </label>
            )}
            <span class="muted" role="status">
              {status}
            </span>
            {(hasNext || index > 0) && (
              <>
                <span class="muted">
                  Page {index + 1}
                  {!!remaining && ` · ${number(remaining)} more`}
                </span>
                <button disabled={!index} onClick={() => turn(starts.slice(0, index - 1))}>
                  Previous
                </button>
                <button disabled={!hasNext} onClick={() => live.value && turn([...starts, page.next ?? ""])}>
                  Next
                </button>
              </>
            )}
          </div>
        </>
      )}
    </Loaded>
  );
}

/** Parts of names apply while the user types. Selectors apply on Enter, because an incomplete one is an error. */
function Filter({ resource, query }: { resource: Resource; query: Json }) {
  const { filter = "" } = query;
  const [input, timer, applied] = [useRef<HTMLInputElement>(null), useRef(0), useRef<string | undefined>(undefined)];
  useLayoutEffect(() => {
    if (filter !== applied.current) input.current!.value = applied.current = filter;
  }, [filter]);
  useLayoutEffect(() => () => clearTimeout(timer.current), []);
  const latest = useRef(query);
  latest.current = query;
  const apply = (how: "assign" | "replace") => {
    clearTimeout(timer.current);
    applied.current = input.current!.value;
    location[how](listPage(resource, { ...latest.current, filter: applied.current }));
  };
  const selectors = (text: string) => JSON.stringify({ ...parseFilter(text, isKnown(resource, "events")), words: 0 });
  const onInput = () => {
    clearTimeout(timer.current);
    if ([selectors(filter), selectors("")].includes(selectors(input.current!.value)))
      timer.current = setTimeout(() => apply("replace"), 200);
  };
  return (
    <form onSubmit={(event) => (event.preventDefault(), apply("assign"))}>
      <input
        ref={input}
        type="search"
        class="filter"
        aria-label="Filter by name, labels and fields"
        placeholder="Filter: part of a name, app=web"
        onInput={onInput}
      />
    </form>
  );
}

export function List({ resource, namespace, query }: { resource: Resource; namespace: string; query: Json }) {
  const { filter = "", sort = "", logs } = query;
  const { words, labels, fields } = parseFilter(filter, isKnown(resource, "events"));
  const selection = { namespace, labels, fields };
  return (
    <>
      <Head title={resource.title} above={resource.namespaced && (namespace || "All namespaces")}>
        <Filter resource={resource} query={query} />
        {isKnown(resource, "pods") && (
          <a class="button" href={listPage(resource, { ...query, logs: logs ? "" : 1 })}>
            {logs ? "Show the list" : "Follow logs"}
          </a>
        )}
      </Head>
      {isKnown(resource, "nodes") && <ClusterResources />}
      {logs ? (
        <LogsOfPods selection={selection} words={words} />
      ) : (
        <div class="card">
          <Paged
            key={JSON.stringify([resource, selection])}
            {...{ resource, selection, words }}
            isFiltered={!!filter.trim()}
            sorting={[sort, (sort) => location.replace(listPage(resource, { ...query, sort }))]}
          />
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
