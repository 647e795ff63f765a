"""Gives every namespace with the label `{{name}}` a ConfigMap that holds the label's value."""

from orlop import Context, Object, Plugin, kinds

NAME = "{{name}}"

plugin = Plugin()


@plugin.reconcile(kinds.Namespace, owns=[kinds.ConfigMap])
def reconcile(namespace: Object, ctx: Context) -> list[Object]:
    # Return the children that should exist. The host creates, updates and deletes them.
    if NAME not in namespace.labels:
        return []
    return [kinds.ConfigMap(NAME, namespace=namespace.name, data={"value": namespace.labels[NAME]})]
