// At most two pods of an app on a node.
package main

import (
	"errors"

	"orlop.dev/sdk/orlop"
)

func init() {
	orlop.Filter(limit).PlacedPodFields("metadata.labels.app")
}

func main() {}

func limit(_ *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) error {
	app, count := pod.Label("app"), 0
	for _, other := range node.Pods() {
		if other.Label("app") == app {
			count++
		}
	}
	if count >= 2 {
		return errors.New("node(s) had enough pods of this app")
	}
	return nil
}
