// {{name}}: gives every namespace with the label `{{name}}` a ConfigMap `{{name}}` whose entry `value` holds the
// label's value.
package main

import (
	"encoding/json"

	"example.com/{{name}}/orlop"
)

// The label on namespaces, and the name of the ConfigMap.
const name = "{{name}}"

type object struct {
	Metadata struct {
		UID               string            `json:"uid"`
		Labels            map[string]string `json:"labels"`
		DeletionTimestamp string            `json:"deletionTimestamp"`
	} `json:"metadata"`
	Data map[string]string `json:"data"`
}

type item struct {
	Key struct {
		Name string `json:"name"`
	} `json:"key"`
	Object *object `json:"object"`
	Inputs struct {
		Notes []object `json:"notes"`
	} `json:"inputs"`
}

type plan struct {
	Writes []map[string]any `json:"writes,omitempty"`
}

type plugin struct{ orlop.Defaults }

func init() { orlop.Register(&plugin{}) }

func main() {}

func (*plugin) Reconcile(request []byte) ([]byte, error) {
	var asked struct {
		Items []item `json:"items"`
	}
	if err := json.Unmarshal(request, &asked); err != nil {
		return nil, err
	}
	plans := make([]plan, len(asked.Items))
	for i := range asked.Items {
		plans[i] = decide(&asked.Items[i])
	}
	return json.Marshal(map[string]any{"plans": plans})
}

// decide compares the current state with the desired state, and returns the writes that are needed. It runs again
// whenever either object changes, so it must plan nothing once its own writes have been applied.
func decide(of *item) plan {
	if of.Object == nil || of.Object.Metadata.DeletionTimestamp != "" {
		return plan{}
	}
	wanted, ok := of.Object.Metadata.Labels[name]
	if !ok {
		return plan{}
	}
	data := map[string]any{"value": wanted}
	write := map[string]any{"apiVersion": "v1", "resource": "configmaps", "namespace": of.Key.Name}
	if len(of.Inputs.Notes) == 0 {
		write["op"] = "create"
		write["body"] = map[string]any{
			"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]any{"name": name}, "data": data,
		}
		write["ignore"] = []string{"AlreadyExists", "NamespaceTerminating"}
		return plan{[]map[string]any{write}}
	}
	note := of.Inputs.Notes[0]
	if value, ok := note.Data["value"]; ok && value == wanted {
		return plan{}
	}
	write["op"] = "patch"
	write["name"] = name
	write["uid"] = note.Metadata.UID
	write["body"] = map[string]any{"data": data}
	write["ignore"] = []string{"NotFound"}
	return plan{[]map[string]any{write}}
}
