// Tenants: a pod with the label `tenant` fits only nodes that run no pod of another tenant. Pods without the label fit
// every node, and do not exclude other pods.
package main

import (
	"encoding/json"
	"fmt"

	"example.com/go-tenants/orlop"
)

// Tenants are numbered. These two values are special.
const (
	nobody int32 = iota
	several
)

type plugin struct {
	orlop.Defaults
	numbers map[string]int32
	// The mirror: the tenant of each entry in the dictionary of placed pods, and of each slot.
	ofPod, ofSlot []int32
	// What Filter and Explain compare with.
	ofClass map[uint32]tenant
}

type tenant struct {
	name   string
	number int32
}

func init() {
	orlop.Register(&plugin{numbers: map[string]int32{}, ofClass: map[uint32]tenant{}})
}

func main() {}

// The tenant of a pod, given as JSON with the fields of the manifest; nobody where it has no label.
func (p *plugin) tenant(pod []byte) (tenant, error) {
	var given struct {
		Metadata struct {
			Labels struct {
				Tenant string `json:"tenant"`
			} `json:"labels"`
		} `json:"metadata"`
	}
	if err := json.Unmarshal(pod, &given); err != nil {
		return tenant{}, err
	}
	name := given.Metadata.Labels.Tenant
	if name == "" {
		return tenant{}, nil
	}
	number, ok := p.numbers[name]
	if !ok {
		number = several + 1 + int32(len(p.numbers))
		p.numbers[name] = number
	}
	return tenant{name, number}, nil
}

func (p *plugin) Sync(delta *orlop.Delta) orlop.Synced {
	if delta.Full {
		p.ofPod, p.ofSlot = nil, nil
	}
	if more := int(delta.Slots) - len(p.ofSlot); more > 0 {
		p.ofSlot = append(p.ofSlot, make([]int32, more)...)
	}
	for _, dictionary := range delta.Dictionaries {
		if dictionary.Number != orlop.PodDictionary {
			continue
		}
		for _, pod := range dictionary.Entries {
			whose, err := p.tenant([]byte(pod))
			if err != nil {
				panic(err)
			}
			p.ofPod = append(p.ofPod, whose.number)
		}
	}
	for _, column := range delta.ListColumns {
		if column.Number != orlop.NodePods {
			continue
		}
		for i, row := range delta.Rows {
			p.ofSlot[row] = p.whose(column.Cell(i))
		}
	}
	return orlop.Synced{}
}

// The tenant that occupies a node with these pods.
func (p *plugin) whose(pods []uint64) int32 {
	whose := nobody
	for _, pod := range pods {
		of := p.ofPod[pod]
		switch {
		case of == nobody || of == whose:
		case whose == nobody:
			whose = of
		default:
			return several
		}
	}
	return whose
}

func (p *plugin) Prepare(class uint32, pod []byte) (orlop.Prepared, error) {
	whose, err := p.tenant(pod)
	if err != nil {
		return orlop.Prepared{}, err
	}
	if whose.number == nobody {
		return orlop.Prepared{Flags: orlop.PassesAll}, nil
	}
	p.ofClass[class] = whose
	return orlop.Prepared{}, nil
}

func (p *plugin) Release(class uint32) { delete(p.ofClass, class) }

func (p *plugin) Filter(class uint32, rows []uint32) []uint64 {
	count := len(rows)
	if count == 0 {
		count = len(p.ofSlot)
	}
	mine, fits := p.ofClass[class].number, make([]uint64, (count+63)/64)
	for i := range count {
		slot := i
		if len(rows) > 0 {
			slot = int(rows[i])
		}
		if of := p.ofSlot[slot]; of == nobody || of == mine {
			fits[i/64] |= 1 << (i % 64)
		}
	}
	return fits
}

func (p *plugin) Explain(class uint32, rows []uint32) orlop.Explanation {
	mine := p.ofClass[class]
	// 1: the host would have to know which pods to evict, and the plugin has no `overlay` that could tell.
	why := orlop.Reason{Text: fmt.Sprintf("node(s) had pods of another tenant than %s", mine.name), Code: 1}
	out := orlop.Explanation{Reasons: []orlop.Reason{why}, Offsets: []uint32{0}}
	for _, row := range rows {
		if of := p.ofSlot[row]; of != nobody && of != mine.number {
			out.Refs = append(out.Refs, 0)
		}
		out.Offsets = append(out.Offsets, uint32(len(out.Refs)))
	}
	return out
}
