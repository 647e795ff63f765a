// A pod with the label `tenant` fits only nodes that run no pod of another tenant. Pods without the label fit every
// node, and do not exclude other pods.
package main

import (
	"errors"

	"orlop.dev/sdk/orlop"
)

func init() {
	orlop.Describe(orlop.Info{Name: "Tenants", Description: "Pods of different tenants never share a node."})
	orlop.Filter(separate).When(hasTenant).PlacedPodFields("metadata.labels.tenant")
}

func main() {}

func hasTenant(pod *orlop.Pod) bool { return pod.Label("tenant") != "" }

func separate(_ *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) error {
	tenant := pod.Label("tenant")
	for _, placed := range node.Pods() {
		if other := placed.Label("tenant"); other != "" && other != tenant {
			return errors.New("node(s) had pods of another tenant than " + tenant)
		}
	}
	return nil
}
