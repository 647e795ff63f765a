// The views of devices, which are loaded on demand. They import code only from this directory and from ../shared.
import type { DeviceInventory, PodDevices } from "../responses";
import { Card, Loaded, number, Table, useKept, usePolled, useState, withCode } from "../shared";
import { PodLink, Tables } from "./tables";

const PAGE = 50;

/** The server reads all pods for each response, so a large cluster is polled less often. */
const pause = ({ milliseconds }: DeviceInventory) => 2000 + 10 * milliseconds;

const Problems = ({ problems, problemCount }: DeviceInventory) => (
  <Card
    title="Problems"
    side={
      problems.length < problemCount && (
        <span class="muted">
          {problems.length} of {number(problemCount)}
        </span>
      )
    }>
    <Table label="Problems" heads={["Object", "Cause", "What to do"]}>
      {problems.map(({ problem: { subject, cause, remedy }, pod, count }) => (
        <tr>
          <th scope="row">
            {pod ? <PodLink {...pod} /> : subject}
            {count && count > 1 && <div class="muted">and {number(count - 1)} more</div>}
          </th>
          <td class="long">{cause}</td>
          <td class="long">{withCode(remedy)}</td>
        </tr>
      ))}
    </Table>
  </Card>
);

/** The devices of the cluster, or of one node. */
function Inventory({ namespace, node }: { namespace?: string; node?: string }) {
  const [{ filter, offset }, select] = useState({ filter: "", offset: 0 });
  const live = useKept(usePolled("api/devices", { namespace, node, filter, offset }, pause));
  const counts = (states: DeviceInventory["states"]) =>
    Object.entries<number>(states)
      .map(([state, count]) => `${number(count)} ${state.toLowerCase()}`)
      .join(", ");
  return (
    <Loaded live={live}>
      {(data) => (
        <>
          {data.hidden.length > 0 && (
            <p class="notice">
              You may not list {data.hidden.join(" or ")}, so devices or their holders can be missing here.
              {!namespace && !node && " To see your own, type the name of your namespace into the field at the top."}
            </p>
          )}
          {!node && data.problems.length > 0 && <Problems {...data} />}
          <div class="row">
            <input
              type="search"
              aria-label="Filter devices"
              placeholder="Filter devices…"
              onChange={(event) => select({ filter: event.currentTarget.value.trim(), offset: 0 })}
            />
          </div>
          <Tables {...data} side={<span class="muted">{counts(data.states)}</span>} />
          {!data.rows && (
            <p class="card empty">
              {filter || data.hidden.length
                ? "No devices to show."
                : "No DRA driver or device plugin advertises devices here."}
            </p>
          )}
          {(offset > 0 || data.rows > PAGE) && (
            <div class="row end pager">
              <span class="muted">
                Page {offset / PAGE + 1} of {Math.ceil(data.rows / PAGE)}
              </span>
              <button disabled={!offset} onClick={() => select({ filter, offset: offset - PAGE })}>
                Previous
              </button>
              <button disabled={offset + PAGE >= data.rows} onClick={() => select({ filter, offset: offset + PAGE })}>
                Next
              </button>
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

/** `ofPod` is the `devices` of a pod's explanation. */
const Devices = ({ ofPod, ...scope }: { ofPod?: PodDevices; namespace?: string; node?: string }) =>
  ofPod ? (
    <Tables {...ofPod} side={ofPod.more > 0 && <a href="#/devices">{number(ofPod.more)} more</a>} />
  ) : (
    <Inventory {...scope} />
  );

export type DevicesView = typeof Devices;
Object.assign(window, { "orlop-devices": Devices });
