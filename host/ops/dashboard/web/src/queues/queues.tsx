// The Queues page, which is loaded on demand. It imports code only from this directory and from ../shared.
import type { Query } from "../api";
import type { QueuePlan } from "../responses";
import { Head, Loaded, useKept, usePolled, useState } from "../shared";
import { type View } from "./common";
import { Jobs, Selected } from "./jobs";
import { Timeline } from "./timeline";
import { Tree } from "./tree";

/** The content of style.css, which build.mjs defines. */
declare const STYLE: string;

/** The server reads all active jobs for each response, so a long queue is polled less often. */
const pause = ({ phases }: QueuePlan) => 2000 + Object.values(phases).reduce((a, b) => a + b, 0) / 10;

function Queues({ query, namespace }: { query: Query; namespace: string }) {
  const [listing, setListing] = useState<Query>({});
  const active = String(listing.phase !== "Finished");
  const live = useKept(usePolled("api/queues", { ...query, namespace, active, ...listing }, pause));
  const list = (changes: Query) => setListing({ ...listing, ...changes });
  const view: View = { data: live.value!, query, namespace, phase: String(listing.phase ?? ""), list };
  const filters = [query.queue && `queue ${query.queue}`, namespace && `namespace ${namespace}`].filter(Boolean);
  return (
    <>
      <style>{STYLE}</style>
      <Head title="Queues" above={filters.length > 0 && `Jobs in ${filters.join(" and ")}`}>
        {(query.queue || query.namespace) && (
          <a class="button" href="#/queues">
            Clear filters
          </a>
        )}
      </Head>
      <Loaded live={live}>
        {({ forbidden }) => (
          <>
            {forbidden && (
              <p class="notice">
                You may not list the jobs of {namespace ? `the namespace ${namespace}` : "all namespaces"}. Type the
                name of your namespace into the field at the top.
              </p>
            )}
            {query.job && !forbidden && <Selected view={view} />}
            <Timeline view={view} />
            <Tree view={view} />
            {!forbidden && <Jobs view={view} />}
          </>
        )}
      </Loaded>
    </>
  );
}

export type QueuesPage = typeof Queues;
Object.assign(window, { "orlop-queues": Queues });
