// Adds the label `{{name}}` to pods that lack it, and denies pods whose label is empty.
package main

import (
	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

const label = "{{name}}"

type Settings struct {
	Default string `json:"default"`
}

// Pod needs only the fields that the handlers use. A mutation keeps the others.
type Pod struct {
	orlop.Header
}

var config = orlop.Config(Settings{Default: "nobody"})

func init() {
	orlop.Mutate(addLabel, kinds.Pod)
	orlop.Validate(checkLabel, kinds.Pod)
}

// Go requires main, but the host does not call it.
func main() {}

func addLabel(ctx *orlop.AdmissionContext, pod *Pod) error {
	if _, found := pod.Labels[label]; !found {
		pod.SetLabel(label, config.Default)
	}
	return nil
}

func checkLabel(ctx *orlop.AdmissionContext, pod *Pod) error {
	if value, found := pod.Labels[label]; found && value == "" {
		ctx.Deny("the label %s must not be empty", label)
	}
	return nil
}
