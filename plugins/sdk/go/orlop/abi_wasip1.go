package orlop

// Data shared with the host follows WebAssembly's canonical ABI, with 32-bit addresses. The garbage collector does not
// see those, so everything that the host reads or writes is kept alive until the next call has ended.

import (
	"strings"
	"unsafe"
)

// list is a list or a string of the WIT.
type list struct{ at, length uint32 }

// result is a `result` whose cases are strings, byte lists or empty.
type result struct {
	failed  uint32
	payload list
}

type option[T any] struct {
	some  bool
	value T
}

func some[T any](value T) option[T] { return option[T]{true, value} }

var held, heldBefore []unsafe.Pointer

// hold allocates memory that the host writes to. It is on the heap, because a stack can move during an import.
func hold[T any]() unsafe.Pointer {
	held = append(held, unsafe.Pointer(new(T)))
	return held[len(held)-1]
}

// release frees what was held after the first count items, apart from what Go's own values refer to.
func release(count int) {
	clear(held[count:])
	held = held[:count]
}

func lowerBool(value bool) uint32 {
	if value {
		return 1
	}
	return 0
}

func logToHost(level uint32, text string) {
	defer release(len(held))
	message := lowerText(text)
	hostLog(level, message.at, message.length)
}

// respond ends a call: it emits the samples, and returns the address of the call's result.
func respond[T any](value T) unsafe.Pointer {
	for _, s := range output.samples {
		name := lowerText(s.name)
		labels := lower(each(s.labels, lowerText))
		hostObserve(name.at, name.length, labels.at, labels.length, s.value)
	}
	output = outputBuffer{}

	clear(heldBefore)
	held, heldBefore = heldBefore[:0], append(held, unsafe.Pointer(&value))
	return unsafe.Pointer(&value)
}

func respondResult(payload []byte, err error) unsafe.Pointer {
	if err != nil {
		return respond(result{1, lowerText(errorText(err))})
	}
	return respond(result{0, lower(payload)})
}

// lower converts a slice into a list for the host.
func lower[T any](slice []T) list {
	if len(slice) == 0 {
		return list{}
	}
	at := unsafe.Pointer(&slice[0])
	held = append(held, at)
	return list{uint32(uintptr(at)), uint32(len(slice))}
}

// lowerText replaces invalid UTF-8, on which the host would trap.
func lowerText(text string) list { return lower([]byte(strings.ToValidUTF8(text, "\uFFFD"))) }

// lift views a list from the host as a slice, without copying it.
func lift[T any](from list) []T {
	if from.length == 0 {
		return nil
	}
	return unsafe.Slice((*T)(unsafe.Add(nil, from.at)), from.length)
}

func liftText(from list) string {
	return unsafe.String(unsafe.SliceData(lift[byte](from)), from.length)
}

//go:wasmimport orlop:types/log@1.0.0 log
func hostLog(level, at, length uint32)

//go:wasmimport orlop:extensions/metrics@1.0.0 observe
func hostObserve(nameAt, nameLength, labelsAt, labelsLength uint32, value float64)

// No host function may be called while the host allocates memory, not even by Go's runtime.
//
//go:wasmimport wasi_snapshot_preview1 orlop_quiet
func hostQuiet(quiet uint32)

// The host calls this to allocate memory for arguments.
//
//go:wasmexport cabi_realloc
func realloc(old unsafe.Pointer, oldSize, align, size uint32) unsafe.Pointer {
	hostQuiet(1)
	fresh := unsafe.Pointer(&make([]uint64, size/8+1)[0])
	copy(unsafe.Slice((*byte)(fresh), size), unsafe.Slice((*byte)(old), oldSize))
	held = append(held, fresh)
	hostQuiet(0)
	return fresh
}
