// The revisions of a workload, and rollback as in `kubectl rollout undo`.
import { load, patch, type Json } from "../api";
import type { Editor } from "../editor/editor";
import { useAnswer, useList } from "../live";
import { known, pathOfObject } from "../resources";
import { Action, Age, Badge, Card, Loaded, Table } from "../ui";
import { Diff } from "./edit";
import { podsOf, type Shown } from "./object";

function revisionOf({ metadata, spec, revision, data }: Json) {
  const { $patch, ...template } = structuredClone((spec ?? data.spec).template);
  delete template.metadata.labels?.["pod-template-hash"];
  const number = Number(revision ?? metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);
  return { number, template, metadata };
}

function Change({ from, to }: Json) {
  const editor = useAnswer([], () => load<Editor>("editor"));
  return <Loaded live={editor}>{({ diff }) => <Diff lines={diff(from, to)} />}</Loaded>;
}

export function History(shown: Shown) {
  const { resource, object } = shown;
  const { namespace, name, uid } = object.metadata;
  const kept = known(resource.name === "deployments" ? "replicasets" : "controllerrevisions");
  const live = useList(kept, { namespace, labels: podsOf(shown), limit: 200 });
  const back = async ({ number, template }: Json) => {
    if (object.spec.paused) throw new Error("The rollout is paused. Resume it first.");
    const same = { op: "test", path: "/metadata/uid", value: uid };
    await patch(
      pathOfObject(resource, object),
      [same, { op: "replace", path: "/spec/template", value: template }],
      "json",
    );
    return `${name} is rolling back to revision ${number}.`;
  };
  return (
    <Card title="Revisions">
      <Loaded live={live}>
        {({ items }) => (
          <Table label="Revisions" heads={["Revision", "Age", "Images", "Cause", "Use"]}>
            {items
              .filter(({ metadata }) => metadata.ownerReferences?.some((owner: Json) => owner.uid === uid))
              .map(revisionOf)
              .sort((a, b) => b.number - a.number)
              .map((revision, at) => (
                <tr key={revision.metadata.uid}>
                  <th scope="row">{revision.number}</th>
                  <td>
                    <Age since={revision.metadata.creationTimestamp} />
                  </td>
                  <td>{revision.template.spec.containers.map((c: Json) => c.image).join(", ")}</td>
                  <td class="long">{revision.metadata.annotations?.["kubernetes.io/change-cause"]}</td>
                  <td>
                    {at === 0 ? (
                      <Badge state="Current" tone="good" />
                    ) : (
                      <Action
                        label="Roll back"
                        question={`Roll ${name} back to revision ${revision.number}?`}
                        act={() => back(revision)}>
                        <Change from={object.spec.template} to={revision.template} />
                      </Action>
                    )}
                  </td>
                </tr>
              ))}
          </Table>
        )}
      </Loaded>
    </Card>
  );
}
