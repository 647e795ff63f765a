// The printer columns and the fields of an object that has no summary of its own, such as a custom resource.
import { useState } from "preact/hooks";
import { call, type Json } from "../api";
import { isBlank } from "../filter";
import { TABLE, useLatest } from "../live";
import { pathOfObject } from "../resources";
import { Card, None, number } from "../ui";
import { Cell } from "./list";
import type { Shown } from "./object";

/** Further entries of a map or a list are shown on request. */
const MAX_ENTRIES = 50;
/** At every third level, a value with more characters of JSON than this is collapsed. */
const MAX_OPEN = 1000;
const MAX_TEXT = 2000;

/** The values that `kubectl get -o wide` prints. */
export function usePrinted(shown: Shown | undefined) {
  const { value: table } = useLatest(
    () => shown && [pathOfObject(shown.resource, shown.object), shown.object.metadata.resourceVersion],
    30_000,
    ([path], signal) => call(path, { accept: TABLE, signal }),
  );
  const cells = table?.rows?.[0]?.cells ?? [];
  const columns: Json[] = table?.columnDefinitions ?? [];
  return Object.fromEntries(
    columns
      .map(({ name }, at) => [name, !isBlank(cells[at]) && <Cell name={name} value={cells[at]} />])
      .filter(([name]) => !/^(Name|Age|Created At)$/.test(name)),
  );
}

const isNested = (value: Json) => typeof value === "object" && value !== null;

function Tree({ value, level }: { value: Json; level: number }) {
  const [limit, setLimit] = useState(() =>
    level && level % 3 === 0 && JSON.stringify(value).length > MAX_OPEN ? 0 : MAX_ENTRIES,
  );
  if (!isNested(value)) {
    const text = String(value ?? "");
    return text ? <>{text.length > MAX_TEXT ? `${text.slice(0, MAX_TEXT)}…` : text}</> : <None />;
  }
  const entries = Object.entries<Json>(value);
  if (!entries.length) return <None />;
  const isFlatList = Array.isArray(value) && !value.some(isNested);
  const shown = entries.slice(0, isFlatList ? limit || MAX_ENTRIES : limit);
  return (
    <>
      {isFlatList
        ? shown.map(([, item]) => (
            <span class="chip">
              <Tree value={item} level={level} />
            </span>
          ))
        : shown.length > 0 && (
            <dl class="tree">
              {shown.map(([name, item]) => (
                <div key={name}>
                  <dt>{name}</dt>
                  <dd>
                    <Tree value={item} level={level + 1} />
                  </dd>
                </div>
              ))}
            </dl>
          )}
      {entries.length > shown.length && (
        <button onClick={() => setLimit(shown.length + 4 * MAX_ENTRIES)}>
          Show {number(Math.min(4 * MAX_ENTRIES, entries.length - shown.length))} more
        </button>
      )}
    </>
  );
}

export function Fields({ object }: Shown) {
  const { apiVersion: _, kind: __, metadata: ___, spec, status, ...others } = object;
  // A list of conditions has its own card.
  const { conditions, ...rest } = isNested(status) ? status : ({} as Json);
  const parts = { Spec: spec, Status: Array.isArray(conditions) ? rest : status, Fields: others };
  return (
    <>
      {Object.entries(parts)
        .filter(([, value]) => (isNested(value) ? Object.keys(value).length : value != null))
        .map(([title, value]) => (
          <Card key={title} title={title}>
            <div>
              <Tree value={value} level={0} />
            </div>
          </Card>
        ))}
    </>
  );
}
