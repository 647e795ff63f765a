import { hasCode, type Json } from "../api";
import { useList, type Selection } from "../live";
import { known, referencePage } from "../resources";
import { Age, Badge, Card, Loaded, Table } from "../ui";

export const when = (event: Json): string =>
  event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;

/** The newest first. */
export function EventTable({ items, named, most }: { items: Json[]; named?: boolean; most?: number }) {
  const order = (a: Json, b: Json) =>
    Date.parse(when(b)) - Date.parse(when(a)) || b.metadata.resourceVersion - a.metadata.resourceVersion;
  if (!items.length) return <p class="empty">None.</p>;
  return (
    <Table label="Events" heads={["Last seen", "Reason", ...(named ? ["Object"] : []), "Message"]}>
      {items
        .toSorted(order)
        .slice(0, most)
        .map((event) => {
          const [about, count] = [event.involvedObject, event.series?.count ?? event.count];
          return (
            <tr key={event.metadata.uid}>
              <td>
                <Age since={when(event)} /> {count > 1 && <span class="muted">×{count}</span>}
              </td>
              <td>
                <Badge state={event.reason ?? event.type} tone={event.type === "Warning" ? "warn" : "plain"} />
              </td>
              {named && (
                <th scope="row">
                  <a href={referencePage(about)}>
                    {about.kind?.toLowerCase()}/{about.name}
                  </a>
                </th>
              )}
              <td class="long">{event.message}</td>
            </tr>
          );
        })}
    </Table>
  );
}

export function Events(props: { title: string; selection: Selection; named?: boolean; most?: number }) {
  const live = useList(known("events"), props.selection);
  if (hasCode(live.error, 403)) return null;
  const side = live.value?.next && <span class="muted">of the first {props.selection.limit} by name</span>;
  return (
    <Card title={props.title} side={side}>
      <Loaded live={live}>{({ items }) => <EventTable {...props} items={items} />}</Loaded>
    </Card>
  );
}
