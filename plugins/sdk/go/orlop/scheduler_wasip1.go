package orlop

import (
	"strings"
	"unsafe"
)

// The records of scheduler.wit.
type (
	witDelta struct {
		full, slots                               uint32
		rows, live, dictionaries, s64, u32, lists list
	}
	witDictionary struct {
		number, first uint32
		entries       list
	}
	witColumn struct {
		number uint32
		values list
	}
	witListColumn struct {
		number          uint32
		offsets, values list
	}
	witSynced struct {
		checksum uint64
		stale    list
	}
	witPrepared struct {
		failed, flags uint32
		message       list
	}
	witReason struct {
		text list
		code uint32
	}
	witExplanation struct{ reasons, offsets, refs list }
	witChange      struct {
		watch                   uint32
		namespace, name, object list
	}
)

// The records of orlop:extensions/evaluations.
type (
	witFailure struct {
		position uint32
		message  list
	}
	witLookup struct {
		position, watch uint32
		namespace, name list
	}
	witEvaluation struct {
		scores, failures, lookups list
		needsName                 bool
	}
)

const (
	allClasses       = 0
	codeUnresolvable = 1
)

func (d witDelta) lift() *delta {
	lists := map[uint32]listColumn{}
	for _, column := range lift[witListColumn](d.lists) {
		lists[column.number] = listColumn{lift[uint32](column.offsets), lift[uint64](column.values)}
	}
	dictionaries := each(lift[witDictionary](d.dictionaries), func(added witDictionary) dictionary {
		return dictionary{added.number, added.first, each(lift[list](added.entries), liftText)}
	})

	return &delta{
		full:         d.full != 0,
		slots:        int(d.slots),
		rows:         lift[uint32](d.rows),
		live:         lift[uint64](d.live),
		dictionaries: dictionaries,
		s64:          liftColumns[int64](d.s64),
		u32:          liftColumns[uint32](d.u32),
		lists:        lists,
	}
}

func liftColumns[T any](from list) map[uint32][]T {
	columns := map[uint32][]T{}
	for _, column := range lift[witColumn](from) {
		columns[column.number] = lift[T](column.values)
	}
	return columns
}

func liftRows(at, length uint32) []*Node {
	return scheduler.nodes.selectRows(lift[uint32](list{at, length}))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#sync
func exportSync(
	full, slots, rowsAt, rows, liveAt, live, dictionariesAt, dictionaries, s64At, s64, u32At, u32, listsAt, lists uint32,
) unsafe.Pointer {
	d := witDelta{
		full, slots, list{rowsAt, rows}, list{liveAt, live}, list{dictionariesAt, dictionaries},
		list{s64At, s64}, list{u32At, u32}, list{listsAt, lists},
	}
	scheduler.nodes.sync(d.lift())
	return respond(witSynced{})
}

//go:wasmexport orlop:scheduler/overlay@2.0.0#filter
func exportOverlay(
	class,
	full, slots, rowsAt, rows, liveAt, live, dictionariesAt, dictionaries, s64At, s64, u32At, u32, listsAt, lists uint32,
) unsafe.Pointer {
	d := witDelta{
		full, slots, list{rowsAt, rows}, list{liveAt, live}, list{dictionariesAt, dictionaries},
		list{s64At, s64}, list{u32At, u32}, list{listsAt, lists},
	}
	return respond(lower(scheduler.classes[class].filter(scheduler.nodes.decode(d.lift()))))
}

//go:wasmexport orlop:scheduler/objects@2.0.0#update
func exportUpdate(full, at, length uint32) unsafe.Pointer {
	if full != 0 {
		for _, watch := range scheduler.watches {
			watch.clear()
		}
	}
	for _, change := range lift[witChange](list{at, length}) {
		key := objectKey{liftText(change.namespace), liftText(change.name)}
		scheduler.watches[change.watch].store(key, lift[byte](change.object))
	}
	return respond(lower([]uint32{allClasses}))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#prepare
func exportPrepare(class, at, length uint32) unsafe.Pointer {
	return respond(witPrepared{flags: scheduler.prepare(class, lift[byte](list{at, length}))})
}

//go:wasmexport orlop:extensions/evaluations@1.0.0#latest
func exportLatest() unsafe.Pointer {
	failures := each(latest.failures, func(f nodeFailure) witFailure {
		return witFailure{f.position, lowerText(f.message)}
	})
	lookups := each(latest.lookups, func(l lookup) witLookup {
		return witLookup{l.position, l.watch, lowerText(l.key.namespace), lowerText(l.key.name)}
	})
	return respond(witEvaluation{lower(latest.scores), lower(failures), lower(lookups), latest.needsName})
}

//go:wasmexport orlop:extensions/reads@1.0.0#paths
func exportPaths(class uint32) unsafe.Pointer {
	lowerPath := func(path []string) list {
		return lower(each(path, func(key string) list { return lowerText(strings.ToValidUTF8(key, "\uFFFD")) }))
	}
	return respond(lower(each(scheduler.classes[class].paths(), lowerPath)))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#release
func exportRelease(class uint32) { scheduler.release(class) }

//go:wasmexport orlop:scheduler/plugin@2.0.0#filter
func exportFilter(class, at, length uint32) unsafe.Pointer {
	return respond(lower(scheduler.classes[class].filter(liftRows(at, length))))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#score
func exportScore(class, at, length uint32) unsafe.Pointer {
	scores := scheduler.score(scheduler.classes[class], liftRows(at, length), maxScore)
	return respond(lower(each(scores, func(score float64) byte { return byte(score) })))
}

//go:wasmexport orlop:scheduler/plugin@2.0.0#score-raw
func exportScoreRaw(class, at, length uint32) unsafe.Pointer {
	scores := scheduler.score(scheduler.classes[class], liftRows(at, length), maxRawScore)
	return respond(lower(each(scores, func(score float64) int64 { return int64(score) })))
}

// The world requires this export, but the manifest never selects it.
//
//go:wasmexport orlop:scheduler/plugin@2.0.0#normalize
func exportNormalize(_, _, _, _, _ uint32) unsafe.Pointer { return respond(list{}) }

//go:wasmexport orlop:scheduler/plugin@2.0.0#explain
func exportExplain(class, at, length uint32) unsafe.Pointer {
	var code uint32
	if !scheduler.seesPlacedPods() {
		code = codeUnresolvable
	}

	e := scheduler.classes[class].explain(liftRows(at, length))
	reasons := each(e.reasons, func(text string) witReason { return witReason{lowerText(text), code} })
	return respond(witExplanation{lower(reasons), lower(e.offsets), lower(e.refs)})
}
