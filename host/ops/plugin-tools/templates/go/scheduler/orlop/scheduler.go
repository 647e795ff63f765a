package orlop

import "unsafe"

// Column IDs. Extended resources have other IDs.
const (
	AllocatableCPU              = 1
	AllocatableMemory           = 2
	AllocatableEphemeralStorage = 3
	AllocatablePods             = 4
	RequestedCPU                = 5
	RequestedMemory             = 6
	RequestedEphemeralStorage   = 7
	RequestedPods               = 8
	NodeName                    = 32
	NodeUnschedulable           = 33
	NodeTaints                  = 34
	NodeZone                    = 35
	NodeLabels                  = 64
	NodeImages                  = 65
	NodePods                    = 68
)

// Dictionaries.
const (
	NameDictionary  = 1
	LabelDictionary = 2
	TaintDictionary = 3
	ZoneDictionary  = 4
	PodDictionary   = 8
)

// Flags of Prepared.
const (
	PassesAll uint32 = 1 << iota
	ScoresNone
	FitsNowhere
	EvictionCannotHelp
)

// Dictionary has new entries, numbered from First on.
type Dictionary struct {
	Number, First uint32
	Entries       []string
}

// Column has one value for each of Delta.Rows.
type Column[T any] struct {
	Number uint32
	Values []T
}

// ListColumn has a list for each of Delta.Rows.
type ListColumn struct {
	Number  uint32
	Offsets []uint32
	Values  []uint64
}

// Cell is the list of Delta.Rows[i].
func (c *ListColumn) Cell(i int) []uint64 { return c.Values[c.Offsets[i]:c.Offsets[i+1]] }

// Delta is what changed since the last Sync. Copy what you keep.
type Delta struct {
	Full         bool
	Slots        uint32
	Rows         []uint32
	Live         []uint64
	Dictionaries []Dictionary
	S64Columns   []Column[int64]
	U32Columns   []Column[uint32]
	ListColumns  []ListColumn
}

// Synced is the result of Sync.
type Synced struct {
	Checksum uint64
	Stale    []uint32
}

// Prepared is the result of Prepare.
type Prepared struct {
	Flags   uint32
	Message string
}

// Reason says why a node was rejected.
type Reason struct {
	Text string
	Code uint32
}

// Explanation is the result of Explain.
type Explanation struct {
	Reasons       []Reason
	Offsets, Refs []uint32
}

// Plugin is `orlop:scheduler/plugin`, with the lifecycle.
type Plugin interface {
	Init(config []byte) error
	SelfTest() error
	Sync(delta *Delta) Synced
	// Prepare gets the pod as JSON.
	Prepare(class uint32, pod []byte) (Prepared, error)
	Release(class uint32)
	Filter(class uint32, rows []uint32) []uint64
	Score(class uint32, rows []uint32) []byte
	ScoreRaw(class uint32, rows []uint32) []int64
	Normalize(class uint32, feasible []uint64, raw []int64) []byte
	Explain(class uint32, rows []uint32) Explanation
}

const undefined = "manifest.json declares a hook that the plugin does not define"

// Release does nothing.
func (Defaults) Release(uint32) {}

// Filter must be defined for the hook `filter`.
func (Defaults) Filter(uint32, []uint32) []uint64 { panic(undefined) }

// Score must be defined for the hook `score`.
func (Defaults) Score(uint32, []uint32) []byte { panic(undefined) }

// ScoreRaw must be defined if `normalize` is not `none`.
func (Defaults) ScoreRaw(uint32, []uint32) []int64 { panic(undefined) }

// Normalize must be defined if `normalize` is `custom`.
func (Defaults) Normalize(uint32, []uint64, []int64) []byte { panic(undefined) }

// Explain returns no reasons, so rejections are counted under the plugin's name.
func (Defaults) Explain(_ uint32, rows []uint32) Explanation {
	return Explanation{Offsets: make([]uint32, len(rows)+1)}
}

// The types that are shared with the host.
type (
	dictionary struct {
		number, first uint32
		entries       list
	}
	column struct {
		number uint32
		values list
	}
	listColumn struct {
		number          uint32
		offsets, values list
	}
	synced struct {
		checksum uint64
		stale    list
	}
	prepared struct {
		failed  uint32
		flags   uint32
		message list
	}
	reason struct {
		text list
		code uint32
	}
	explanation struct{ reasons, offsets, refs list }
)

func columns[T any](at, length uint32) []Column[T] {
	return each(lift[column](list{at, length}), func(c column) Column[T] {
		return Column[T]{c.number, lift[T](c.values)}
	})
}

// Returns a list.
func answer[T any](slice []T) unsafe.Pointer {
	lowered := lower(slice)
	address(&lowered)
	return unsafe.Pointer(&lowered)
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#sync
func exportSync(full, slots, rowsAt, rows, liveAt, live, dictionariesAt, dictionaries, s64At, s64, u32At, u32,
	listsAt, lists uint32) unsafe.Pointer {
	begin()
	given := registered.Sync(&Delta{
		Full: full != 0, Slots: slots, Rows: lift[uint32](list{rowsAt, rows}), Live: lift[uint64](list{liveAt, live}),
		Dictionaries: each(lift[dictionary](list{dictionariesAt, dictionaries}), func(d dictionary) Dictionary {
			return Dictionary{d.number, d.first, each(lift[list](d.entries), liftText)}
		}),
		S64Columns: columns[int64](s64At, s64),
		U32Columns: columns[uint32](u32At, u32),
		ListColumns: each(lift[listColumn](list{listsAt, lists}), func(c listColumn) ListColumn {
			return ListColumn{c.number, lift[uint32](c.offsets), lift[uint64](c.values)}
		}),
	})
	answer := &synced{given.Checksum, lower(given.Stale)}
	address(answer)
	return unsafe.Pointer(answer)
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#prepare
func exportPrepare(class, at, length uint32) unsafe.Pointer {
	begin()
	given, err := registered.Prepare(class, lift[byte](list{at, length}))
	if err != nil {
		return unsafe.Pointer(lowerOutcome(err))
	}
	answer := &prepared{0, given.Flags, lowerText(given.Message)}
	address(answer)
	return unsafe.Pointer(answer)
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#release
func exportRelease(class uint32) {
	begin()
	registered.Release(class)
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#filter
func exportFilter(class, at, length uint32) unsafe.Pointer {
	begin()
	return answer(registered.Filter(class, lift[uint32](list{at, length})))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#score
func exportScore(class, at, length uint32) unsafe.Pointer {
	begin()
	return answer(registered.Score(class, lift[uint32](list{at, length})))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#score-raw
func exportScoreRaw(class, at, length uint32) unsafe.Pointer {
	begin()
	return answer(registered.ScoreRaw(class, lift[uint32](list{at, length})))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#normalize
func exportNormalize(class, feasibleAt, feasible, rawAt, raw uint32) unsafe.Pointer {
	begin()
	return answer(registered.Normalize(class, lift[uint64](list{feasibleAt, feasible}), lift[int64](list{rawAt, raw})))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#explain
func exportExplain(class, at, length uint32) unsafe.Pointer {
	begin()
	given := registered.Explain(class, lift[uint32](list{at, length}))
	answer := &explanation{
		lower(each(given.Reasons, func(r Reason) reason { return reason{lowerText(r.Text), r.Code} })),
		lower(given.Offsets), lower(given.Refs),
	}
	address(answer)
	return unsafe.Pointer(answer)
}
