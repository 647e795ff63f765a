// {{camel}}: adds the label `{{name}}` to pods that lack it, and denies pods whose label is empty.
package main

import (
	"encoding/json"

	"example.com/{{name}}/orlop"
)

const label = "{{name}}"

type plugin struct {
	orlop.Defaults
	// The label's default value.
	byDefault string
}

func init() { orlop.Register(&plugin{}) }

func main() {}

// Init receives a configuration that matches the manifest's schema.
func (p *plugin) Init(config []byte) error {
	given := struct {
		Default string `json:"default"`
	}{"nobody"}
	err := json.Unmarshal(config, &given)
	p.byDefault = given.Default
	return err
}

func (p *plugin) Mutate(request *orlop.Request) orlop.Verdict {
	labels := labelsOf(request)
	if _, ok := labels[label]; ok || len(request.Object) == 0 {
		return orlop.Allow()
	}
	change := map[string]any{"op": "add", "path": "/metadata/labels/" + label, "value": p.byDefault}
	if labels == nil {
		change["path"], change["value"] = "/metadata/labels", map[string]string{label: p.byDefault}
	}
	patch, err := json.Marshal([]any{change})
	if err != nil {
		panic(err)
	}
	return orlop.Verdict{Allowed: true, Patch: patch}
}

func (p *plugin) Validate(request *orlop.Request) orlop.Verdict {
	if value, ok := labelsOf(request)[label]; ok && value == "" {
		return orlop.Forbid(request, "the label "+label+" must not be empty")
	}
	return orlop.Allow()
}

// labelsOf returns the labels of the request's object, or nil if it has none.
func labelsOf(request *orlop.Request) map[string]string {
	var pod struct {
		Metadata struct {
			Labels map[string]string `json:"labels"`
		} `json:"metadata"`
	}
	if len(request.Object) == 0 || json.Unmarshal(request.Object, &pod) != nil {
		return nil
	}
	return pod.Metadata.Labels
}
