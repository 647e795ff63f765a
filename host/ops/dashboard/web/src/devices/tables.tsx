// The tables of devices, which the Devices page and a pod's explanation share.
import type { ComponentChildren } from "preact";
import type { Capacity, DeviceInventory, Holder, PodReference } from "../responses";
import { Badge, Card, known, Meter, None, number, objectPage, quantity, Table } from "../shared";

const CLAIMS = { group: "resource.k8s.io", name: "resourceclaims" };
const CLASSES = { group: "resource.k8s.io", name: "deviceclasses" };
const TONES: Record<string, string> = {
  Free: "good",
  Healthy: "good",
  Shared: "info",
  Allocated: "info",
  Tainted: "warn",
  Unknown: "plain",
};
/** The lines of a cell that are shown at first. */
const MAX_LINES = 6;

const State = ({ state }: { state: string }) => <Badge state={state} tone={TONES[state] ?? "bad"} />;
const NodeLink = ({ name }: { name: string | null }) =>
  name ? <a href={objectPage(known("nodes"), { name })}>{name}</a> : <None />;

export const PodLink = ({ namespace, name }: PodReference) => (
  <a href={objectPage(known("pods"), { namespace, name }, "why")}>
    {namespace}/{name}
  </a>
);

function Lines({ of }: { of: ComponentChildren[] }) {
  const lines = of.filter(Boolean).map((line) => <div>{line}</div>);
  return (
    <td class="lines">
      {lines.length ? lines.slice(0, MAX_LINES) : <None />}
      {lines.length > MAX_LINES && (
        <details>
          <summary>{number(lines.length - MAX_LINES)} more</summary>
          {lines.slice(MAX_LINES)}
        </details>
      )}
    </td>
  );
}

function holderLines({ namespace, claim, pods, share, adminAccess }: Holder) {
  const amounts = Object.entries(share ?? {}).map((entry) => entry.join(" "));
  const part = adminAccess ? "admin access" : amounts.join(", ");
  const href = objectPage(CLAIMS, { namespace, name: claim });
  if (!pods.length)
    return [
      <a href={href}>
        claim {namespace}/{claim}
        {part && ` (${part})`}
      </a>,
    ];
  return pods.map((name) => (
    <>
      <PodLink namespace={namespace} name={name} /> (
      <a href={href} title={claim}>
        {part || "claim"}
      </a>
      )
    </>
  ));
}

const capacityLine = ([name, { total, consumed }]: [string, Capacity]) => (
  <>
    {name}{" "}
    {consumed ? (
      <Meter name={/i$/.test(total) ? "memory" : name} value={quantity(consumed)} of={quantity(total)} />
    ) : (
      total
    )}
  </>
);

interface TablesProps extends Pick<DeviceInventory, "devices" | "extendedResources"> {
  /** Goes next to the title of the DRA devices. */
  side: ComponentChildren;
}

export const Tables = ({ devices, extendedResources, side }: TablesProps) => (
  <>
    {devices.length > 0 && (
      <Card title="DRA devices" side={side}>
        <Table
          label="DRA devices"
          heads={["Device", "Node", "Classes", "State", "Capacity", "Held by", "Health and taints"]}>
          {devices.map(({ driver, pool, name, node, classes, state, capacity, holders, health, notes, taints }) => (
            <tr>
              <th scope="row">
                {name}{" "}
                <div class="muted">
                  {driver}
                  {pool !== node && `/${pool}`}
                </div>
              </th>
              <td>
                <NodeLink name={node} />
              </td>
              <Lines
                of={classes.map((name) => (
                  <a href={objectPage(CLASSES, { name })}>{name}</a>
                ))}
              />
              <td>
                <State state={state} />
              </td>
              <Lines of={Object.entries(capacity).map(capacityLine)} />
              <Lines of={holders.flatMap(holderLines)} />
              <Lines of={[health && <State state={health} />, ...notes, ...taints]} />
            </tr>
          ))}
        </Table>
      </Card>
    )}
    {extendedResources.length > 0 && (
      <Card title="Extended resources" side={<span class="muted">advertised by device plugins</span>}>
        <Table label="Extended resources" heads={["Resource", "Node", "Healthy", "Free", "Held by"]}>
          {extendedResources.map(({ name, node, capacity, allocatable, free, holders }) => (
            <tr>
              <th scope="row">{name}</th>
              <td>
                <NodeLink name={node} />
              </td>
              <td>
                <Badge
                  state={`${number(allocatable)} of ${number(capacity)}`}
                  tone={allocatable < capacity ? "bad" : "good"}
                />
              </td>
              <td>{free === null ? <State state="Unknown" /> : number(free)}</td>
              <Lines
                of={holders.map(({ namespace, pod, count }) => (
                  <>
                    <PodLink namespace={namespace} name={pod} /> ({number(count)})
                  </>
                ))}
              />
            </tr>
          ))}
        </Table>
      </Card>
    )}
  </>
);
