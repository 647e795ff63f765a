// The scheduler plugin of the conformance suite.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

type Settings struct {
	Label string `json:"label"`
}

var config = orlop.Config(Settings{Label: "zone"})

func init() {
	orlop.Filter(zone).When(func(pod *orlop.Pod) bool { return pod.Annotation("zone") != "" })
	orlop.Filter(capacity).Resources()
	orlop.Score(rating).
		When(func(pod *orlop.Pod) bool { return pod.Namespace() != "batch" }).
		Reads(kinds.ConfigMap.Within("kube-system").Only("data"))
}

func main() {}

func zone(_ *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) error {
	if _, isBroken := node.Labels["broken"]; isBroken {
		return fmt.Errorf("%s is broken", node.Name)
	}
	if wanted := pod.Annotation("zone"); node.Labels[config.Label] != wanted {
		return fmt.Errorf("node(s) are not in %s", wanted)
	}
	return nil
}

func capacity(_ *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) error {
	if node.Unschedulable {
		return errors.New("node(s) are cordoned")
	}
	for _, taint := range node.Taints {
		if taint.Effect == "NoSchedule" && pod.Label(taint.Key) != taint.Value {
			return fmt.Errorf("node(s) are reserved for %s", taint.Value)
		}
	}
	for _, name := range []string{"cpu", "memory", "example.org/gpu"} {
		if node.Requested(name)+pod.Requests(name) > node.Allocatable(name) {
			return fmt.Errorf("Insufficient %s", name)
		}
	}
	return nil
}

func rating(ctx *orlop.SchedulerContext, _ *orlop.Pod, node *orlop.Node) (int64, error) {
	ratings := ctx.Get(kinds.ConfigMap, "ratings")
	if ratings == nil {
		return int64(len(ctx.List(kinds.ConfigMap))), nil
	}
	return strconv.ParseInt(cmp.Or(ratings.Text("data", node.Labels[config.Label]), "1"), 10, 64)
}
