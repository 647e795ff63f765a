// Gives every namespace with the label `{{name}}` a ConfigMap that holds the label's value.
package main

import (
	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

const name = "{{name}}"

func init() {
	orlop.Reconcile(reconcile, kinds.Namespace).Owns(kinds.ConfigMap)
}

// Go requires main, but the host does not call it.
func main() {}

// reconcile returns the children that should exist. The host creates, updates and deletes them.
func reconcile(ctx *orlop.Context, namespace orlop.Object) ([]orlop.Object, error) {
	// An empty slice deletes the children, whereas nil would leave them as they are.
	children := []orlop.Object{}
	if value := namespace.Label(name); value != "" {
		note := kinds.ConfigMap.New(name, orlop.Object{"data": orlop.Object{"value": value}})
		children = append(children, note.SetNamespace(namespace.Name()))
	}
	return children, nil
}
