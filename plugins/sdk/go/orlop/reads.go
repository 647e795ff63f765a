package orlop

import (
	"fmt"
	"slices"
)

// tracesPods is set if the project reads pods only through their methods. Indexing a map cannot be recorded.
var tracesPods bool

// tracesNodes is set if the project does not use the fields Name and Labels of a node.
var tracesNodes bool

// drawsRandomNumbers is set if the project uses crypto/rand, or the global generator of math/rand.
var drawsRandomNumbers bool

// evaluated is the class whose rules are running.
var evaluated *podClass

// paths returns what the rules have read, so that the host can reuse their results. See orlop:extensions/reads.
func (c *podClass) paths() [][]string {
	paths := [][]string{{"node", "taints"}, {"node", "unschedulable"}}
	if !tracesNodes {
		paths = append(paths, []string{"node", "name"}, []string{"node", "labels"})
	}
	if !tracesPods {
		paths = append(paths, []string{"pod"})
	}
	return append(paths, c.reads...)
}

func recordRead(root string, keys ...string) {
	if evaluated == nil {
		return
	}

	isSame := func(path []string) bool { return path[0] == root && slices.Equal(path[1:], keys) }
	if !slices.ContainsFunc(evaluated.reads, isSame) {
		evaluated.reads = append(evaluated.reads, append([]string{root}, keys...))
	}
}

// recordRead does nothing unless o is the pod that is being evaluated.
func (o Object) recordRead(keys ...string) {
	if evaluated != nil && o.address() == evaluated.address {
		recordRead("pod", keys...)
	}
}

// MarshalJSON reads the whole pod.
func (p Pod) MarshalJSON() ([]byte, error) {
	p.recordRead()
	return mustEncode(struct{ Object Object }{p.Object}), nil
}

// nodeFields is a [Node] without its methods.
type nodeFields Node

// MarshalJSON reads the whole node.
func (n Node) MarshalJSON() ([]byte, error) {
	recordRead("node")
	return mustEncode(nodeFields(n)), nil
}

// Format reads the whole node.
func (n Node) Format(state fmt.State, verb rune) {
	recordRead("node")
	fmt.Fprintf(state, fmt.FormatString(state, verb), nodeFields(n))
}

// Format reads the whole pod.
func (p Pod) Format(state fmt.State, verb rune) {
	p.recordRead()
	fmt.Fprintf(state, fmt.FormatString(state, verb), p.Object)
}
