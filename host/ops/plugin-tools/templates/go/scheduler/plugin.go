// {{camel}}: a pod with the annotation `{{name}}: N` fits only nodes whose label `{{name}}` is a number of at
// least N. A higher label, up to 100, gets a higher score.
package main

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"

	"example.com/{{name}}/orlop"
)

const key = "{{name}}"

// The level of a node without the label: lower than any number that a pod can request.
const none = math.MinInt64

type plugin struct {
	orlop.Defaults
	// The plugin's copy of the node table: the level of each entry in the label dictionary, and of each slot.
	ofLabel, ofSlot []int64
	// The level that each class of pods requests.
	wanted map[uint32]int64
}

func init() { orlop.Register(&plugin{wanted: map[uint32]int64{}}) }

func main() {}

func (p *plugin) Sync(delta *orlop.Delta) orlop.Synced {
	if delta.Full {
		p.ofLabel, p.ofSlot = nil, nil
	}
	for len(p.ofSlot) < int(delta.Slots) {
		p.ofSlot = append(p.ofSlot, none)
	}
	for _, dictionary := range delta.Dictionaries {
		if dictionary.Number == orlop.LabelDictionary {
			for _, label := range dictionary.Entries {
				p.ofLabel = append(p.ofLabel, level(label))
			}
		}
	}
	for _, column := range delta.ListColumns {
		if column.Number != orlop.NodeLabels {
			continue
		}
		for i, row := range delta.Rows {
			highest := int64(none)
			for _, label := range column.Cell(i) {
				highest = max(highest, p.ofLabel[label])
			}
			p.ofSlot[row] = highest
		}
	}
	// No checksum, and no class is stale.
	return orlop.Synced{}
}

// level parses a `key=value` label. It runs once for each distinct label in the cluster.
func level(label string) int64 {
	value, ok := strings.CutPrefix(label, key+"=")
	if !ok {
		return none
	}
	number, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return none
	}
	return number
}

func (p *plugin) Prepare(class uint32, pod []byte) (orlop.Prepared, error) {
	var asked struct {
		Metadata struct {
			Annotations map[string]string `json:"annotations"`
		} `json:"metadata"`
	}
	if err := json.Unmarshal(pod, &asked); err != nil {
		return orlop.Prepared{}, err
	}
	text, ok := asked.Metadata.Annotations[key]
	if !ok {
		// These pods cost nothing: the host calls neither filter nor score for them.
		return orlop.Prepared{Flags: orlop.PassesAll | orlop.ScoresNone}, nil
	}
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return orlop.Prepared{}, fmt.Errorf("annotation %s: `%s` is not a number", key, text)
	}
	p.wanted[class] = number
	return orlop.Prepared{}, nil
}

func (p *plugin) Release(class uint32) { delete(p.wanted, class) }

// levels returns the levels of the given rows, or of all slots if rows is empty.
func (p *plugin) levels(rows []uint32) []int64 {
	if len(rows) == 0 {
		return p.ofSlot
	}
	levels := make([]int64, len(rows))
	for i, row := range rows {
		levels[i] = p.ofSlot[row]
	}
	return levels
}

func (p *plugin) Filter(class uint32, rows []uint32) []uint64 {
	least, levels := p.wanted[class], p.levels(rows)
	fits := make([]uint64, (len(levels)+63)/64)
	for i, level := range levels {
		if level >= least {
			fits[i/64] |= 1 << (i % 64)
		}
	}
	return fits
}

func (p *plugin) Score(class uint32, rows []uint32) []byte {
	levels := p.levels(rows)
	scores := make([]byte, len(levels))
	for i, level := range levels {
		scores[i] = byte(min(max(level, 0), 100))
	}
	return scores
}

func (p *plugin) Explain(class uint32, rows []uint32) orlop.Explanation {
	least := p.wanted[class]
	// 1: evicting other pods does not change the label.
	why := orlop.Reason{Text: fmt.Sprintf("node(s) didn't have %s of %d", key, least), Code: 1}
	out := orlop.Explanation{Reasons: []orlop.Reason{why}, Offsets: []uint32{0}}
	for _, level := range p.levels(rows) {
		if level < least {
			out.Refs = append(out.Refs, 0)
		}
		out.Offsets = append(out.Offsets, uint32(len(out.Refs)))
	}
	return out
}
