package orlop

import (
	"slices"
	"strings"
)

// The numbers of columns and dictionaries in scheduler.wit.
const (
	allocatableColumn   = 1
	requestedColumn     = 5
	nameColumn          = 32
	unschedulableColumn = 33
	taintsColumn        = 34
	labelsColumn        = 64
	podsColumn          = 68
	extendedColumn      = 256

	nameDictionary     = 1
	labelDictionary    = 2
	taintDictionary    = 3
	extendedDictionary = 7
	podDictionary      = 8
)

// In the order of their columns.
var standardResources = []string{"cpu", "memory", "ephemeral-storage", "pods"}

// Taint is an item of a node's spec.taints.
type Taint struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Effect string `json:"effect"`
}

// Node is a candidate for a pod. Do not change it.
//
// Nodes share their results only if the project's source uses neither Name nor Labels, so prefer [Node.Label].
type Node struct {
	Name          string
	Labels        map[string]string
	Taints        []Taint
	Unschedulable bool

	allocatable amounts
	requested   amounts
	pods        []Object
}

// Label returns the value of a label.
func (n *Node) Label(key string) string {
	recordRead("node", "labels", key)
	return n.Labels[key]
}

// Allocatable returns milli-CPU, bytes or units, and 0 if the node lacks the resource. It requires [NodeRule.Resources].
func (n *Node) Allocatable(resource string) int64 {
	recordRead("node", "allocatable")
	return n.allocatable.of(resource)
}

// Requested is like [Node.Allocatable], for the sum of the requests of the pods on the node.
func (n *Node) Requested(resource string) int64 {
	recordRead("node", "requested")
	return n.requested.of(resource)
}

// Pods returns the pods on the node, including those that are not bound yet. It requires [NodeRule.PlacedPodFields].
func (n *Node) Pods() []Object {
	if n.pods == nil {
		panic("placed pods are not declared: add PlacedPodFields")
	}
	recordRead("node", "pods")
	return n.pods
}

// amounts is nil unless the plugin declares resources.
type amounts map[string]int64

func (a amounts) of(resource string) int64 {
	if a == nil {
		panic("resources are not declared: add Resources")
	}
	return a[resource]
}

type dictionary struct {
	number, first uint32
	entries       []string
}

type listColumn struct {
	offsets []uint32
	values  []uint64
}

func (c listColumn) cell(i int) []uint64 { return c.values[c.offsets[i]:c.offsets[i+1]] }

type delta struct {
	full         bool
	slots        int
	rows         []uint32
	live         []uint64
	dictionaries []dictionary
	s64          map[uint32][]int64
	u32          map[uint32][]uint32
	lists        map[uint32]listColumn
}

// nodeTable mirrors the scheduler's nodes. An empty slot is nil.
type nodeTable struct {
	slots    []*Node
	names    []string
	labels   []string
	extended []string
	taints   [][]Taint
	pods     []Object
}

func (t *nodeTable) selectRows(rows []uint32) []*Node {
	if len(rows) == 0 {
		return t.slots
	}
	return each(rows, func(row uint32) *Node { return t.slots[row] })
}

func (t *nodeTable) sync(d *delta) {
	if d.full {
		for _, pod := range t.pods {
			scheduler.placedPod.forget(pod)
		}
		*t = nodeTable{}
	}

	t.slots = append(t.slots, make([]*Node, d.slots-len(t.slots))...)
	for i, node := range t.decode(d) {
		t.slots[d.rows[i]] = node
	}
}

// decode keeps the new dictionary entries, and returns the rows without storing them.
func (t *nodeTable) decode(d *delta) []*Node {
	for _, added := range d.dictionaries {
		switch added.number {
		case nameDictionary:
			t.names = extend(t.names, added, strings.Clone)
		case labelDictionary:
			t.labels = extend(t.labels, added, strings.Clone)
		case extendedDictionary:
			t.extended = extend(t.extended, added, strings.Clone)
		case taintDictionary:
			t.taints = extend(t.taints, added, parseEntry[[]Taint])
		case podDictionary:
			t.pods = extend(t.pods, added, parsePlacedPod)
		}
	}

	nodes := make([]*Node, len(d.rows))
	for i := range nodes {
		if d.live[i/64]>>(i%64)&1 != 0 {
			nodes[i] = t.node(d, i)
		}
	}
	return nodes
}

func extend[T any](entries []T, added dictionary, parse func(string) T) []T {
	first := int(added.first)
	return slices.Replace(entries, first, min(first+len(added.entries), len(entries)), each(added.entries, parse)...)
}

func parseEntry[T any](text string) T { return mustDecode[T]([]byte(text)) }

func parsePlacedPod(text string) Object { return scheduler.placedPod.track(parseEntry[Object](text)) }

func (t *nodeTable) node(d *delta, i int) *Node {
	labels := d.lists[labelsColumn].cell(i)
	node := &Node{
		Name:          t.names[d.u32[nameColumn][i]],
		Labels:        make(map[string]string, len(labels)),
		Taints:        t.taints[d.u32[taintsColumn][i]],
		Unschedulable: d.u32[unschedulableColumn][i] != 0,
	}
	for _, entry := range labels {
		key, value, _ := strings.Cut(t.labels[entry], "=")
		node.Labels[key] = value
	}

	if d.s64[allocatableColumn] != nil {
		node.allocatable = t.amounts(d, i, allocatableColumn, extendedColumn)
		node.requested = t.amounts(d, i, requestedColumn, extendedColumn+1)
	}
	if pods, ok := d.lists[podsColumn]; ok {
		node.pods = each(pods.cell(i), func(entry uint64) Object { return t.pods[entry] })
	}
	return node
}

func (t *nodeTable) amounts(d *delta, i, firstStandard, firstExtended int) amounts {
	result := amounts{}
	for k, name := range standardResources {
		result[name] = d.s64[uint32(firstStandard+k)][i]
	}
	for k, name := range t.extended {
		if values := d.s64[uint32(firstExtended+2*k)]; values != nil && values[i] != 0 {
			result[name] = values[i]
		}
	}
	return result
}
