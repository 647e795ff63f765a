// Places a pod with the annotation `{{name}}: N` on a node whose label `{{name}}` is at least N. Higher is better.
package main

import (
	"cmp"
	"errors"
	"strconv"

	"orlop.dev/sdk/orlop"
)

const key = "{{name}}"

func init() {
	orlop.Filter(hasLevel).When(requestsLevel)
	orlop.Score(level).When(requestsLevel)
}

// Go requires main, but the host does not call it.
func main() {}

func requestsLevel(pod *orlop.Pod) bool { return pod.Annotation(key) != "" }

// hasLevel rejects a node by returning the reason.
func hasLevel(ctx *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) error {
	text := pod.Annotation(key)
	wanted, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return errors.New("the annotation " + key + " is not a number")
	}

	if actual, err := level(ctx, pod, node); err != nil || actual < wanted {
		return errors.New("node(s) didn't have " + key + " of " + text)
	}
	return nil
}

func level(ctx *orlop.SchedulerContext, pod *orlop.Pod, node *orlop.Node) (int64, error) {
	return strconv.ParseInt(cmp.Or(node.Label(key), "0"), 10, 64)
}
