// ResourceQuotas and LimitRanges.
import { hasCode, type Json } from "../api";
import { useList } from "../live";
import { amounts } from "../quantity";
import { known, objectPage } from "../resources";
import { Card, Loaded, None, Table } from "../ui";
import { Meter } from "./usage";

/** The used share of each entry. An entry has no usage until the quota controller has counted it. */
export function Quota({ quota: { spec, status } }: { quota: Json }) {
  const [hard, used] = [amounts(status?.hard ?? spec?.hard), amounts(status?.used)];
  return (
    <div class="totals">
      {Object.entries(hard).map(([name, limit]) => (
        <div>
          <span class="muted">{name}</span>
          <Meter name={name} value={used[name]} of={limit} />
        </div>
      ))}
    </div>
  );
}

/** The share of the entry that is closest to its limit. */
export function fullness({ status }: Json) {
  const [hard, used] = [amounts(status?.hard), amounts(status?.used)];
  return Math.max(0, ...Object.keys(hard).map((name) => (used[name] ? used[name] / hard[name] : 0)));
}

export const scopesOf = ({ spec }: Json): string[] => [
  ...(spec?.scopes ?? []),
  ...(spec?.scopeSelector?.matchExpressions ?? []).map(({ scopeName, operator, values = "" }: Json) =>
    `${scopeName} ${operator} ${values}`.trim(),
  ),
];

/** Renders nothing if the namespace has no quota that the user can list. */
export function Quotas({ namespace }: { namespace: string }) {
  const live = useList(known("resourcequotas"), { namespace });
  if (hasCode(live.error, 403) || !(live.error || live.value?.items.length)) return null;
  return (
    <Card title="Quotas">
      <Loaded live={live}>
        {({ items }) =>
          items.map((quota) => (
            <>
              <h3>
                <a href={objectPage(known("resourcequotas"), quota.metadata)}>{quota.metadata.name}</a>{" "}
                <span class="muted">{scopesOf(quota).join(", ")}</span>
              </h3>
              <Quota quota={quota} />
            </>
          ))
        }
      </Loaded>
    </Card>
  );
}

const BOUNDS = {
  min: "Minimum",
  max: "Maximum",
  defaultRequest: "Default request",
  default: "Default limit",
  maxLimitRequestRatio: "Maximum limit/request",
};

export function LimitRanges({ namespace }: { namespace: string }) {
  const limits = useList(known("limitranges"), { namespace }).value?.items.flatMap(({ spec }) => spec?.limits ?? []);
  if (!limits?.length) return null;
  const fields = Object.keys(BOUNDS);
  return (
    <Card title="Limit ranges">
      <Table label="Limit ranges" heads={["Resource", "Type", ...Object.values(BOUNDS)]}>
        {limits.flatMap((limit) =>
          [...new Set(fields.flatMap((field) => Object.keys(limit[field] ?? {})))].map((name) => (
            <tr>
              <th scope="row">{name}</th>
              <td>{limit.type}</td>
              {fields.map((field) => (
                <td>{limit[field]?.[name] ?? <None />}</td>
              ))}
            </tr>
          )),
        )}
      </Table>
    </Card>
  );
}
