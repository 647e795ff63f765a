package orlop

import "slices"

// evaluation describes the scheduler's latest call. See orlop:extensions/evaluations.
type evaluation struct {
	scores    []float64
	failures  []nodeFailure
	lookups   []lookup
	needsName bool

	// The position that is being evaluated, and the index of its first lookup.
	position    uint32
	firstLookup int
}

type nodeFailure struct {
	position uint32
	message  string
}

type lookup struct {
	position, watch uint32
	// The name is empty for a list.
	key objectKey
}

// A rule that looks up more objects for one node depends on their whole watches.
const maxLookups = 64

var latest evaluation

// begin starts a call, to whose class the following reads belong.
func (e *evaluation) begin(class *podClass) {
	*e = evaluation{lookups: e.lookups[:0]}
	evaluated = class
}

// run calls handlers for one position of the call, and reports their failure.
func (e *evaluation) run(position int, handlers func() error) error {
	e.position = uint32(position)
	e.firstLookup = len(e.lookups)

	failure := protect(handlers)
	if failure != nil && !e.needsName {
		e.failures = append(e.failures, nodeFailure{e.position, errorText(failure)})
	}
	return failure
}

func (e *evaluation) recordLookup(watch int, key objectKey) {
	known := e.lookups[e.firstLookup:]
	if len(known) >= maxLookups {
		key = objectKey{}
	}
	if added := (lookup{e.position, uint32(watch), key}); !slices.Contains(known, added) {
		e.lookups = append(e.lookups, added)
	}
}
