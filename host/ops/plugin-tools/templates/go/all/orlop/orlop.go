// Package orlop is the interface of Orlop's plugins in Go: the types of wit/, and the exports that the host calls.
//
// A plugin has a type with the methods of Plugin, embeds Defaults for the optional ones, and registers it:
//
//	func init() { orlop.Register(&plugin{}) }
//
// wit/ documents the arguments and results. Calls never overlap.
package orlop

import "unsafe"

// Defaults has the methods that a plugin may leave out. Embed it.
type Defaults struct{}

// Init accepts any configuration.
func (Defaults) Init([]byte) error { return nil }

// SelfTest always succeeds.
func (Defaults) SelfTest() error { return nil }

var registered Plugin

// Register sets the plugin's implementation. Call it once, from an init function of package main.
func Register(plugin Plugin) { registered = plugin }

// Levels of Log.
const (
	Error uint32 = iota
	Warn
	Info
	Debug
	Trace
)

// Log writes a line to the host's log, together with the plugin's name.
func Log(level uint32, message string) {
	hostLog(level, unsafe.Pointer(unsafe.StringData(message)), uint32(len(message)))
}

//go:wasmimport orlop:types/log@1.0.0 log
func hostLog(level uint32, at unsafe.Pointer, length uint32)

// Data shared with the host follows WebAssembly's canonical ABI, with 32-bit addresses. The garbage collector does
// not see those, so everything that the host reads or writes is kept alive until the call after the next.

// A list or a string of the WIT.
type list struct{ at, length uint32 }

var held, heldBefore []any

// begin starts a call.
func begin() {
	clear(heldBefore)
	held, heldBefore = heldBefore[:0], held
}

// address returns the address of a value for the host to read.
func address[T any](of *T) uint32 {
	held = append(held, of)
	return uint32(uintptr(unsafe.Pointer(of)))
}

// lower converts a slice into a list for the host.
func lower[T any](slice []T) list {
	if len(slice) == 0 {
		return list{}
	}
	return list{address(unsafe.SliceData(slice)), uint32(len(slice))}
}

func lowerText(text string) list { return lower(unsafe.Slice(unsafe.StringData(text), len(text))) }

// lift views a list from the host as a slice, without copying it.
func lift[T any](of list) []T {
	if of.length == 0 {
		return nil
	}
	return unsafe.Slice((*T)(unsafe.Pointer(uintptr(of.at))), of.length)
}

func liftText(of list) string {
	bytes := lift[byte](of)
	return unsafe.String(unsafe.SliceData(bytes), len(bytes))
}

// each converts the items of a nested list.
func each[F, T any](from []F, convert func(F) T) []T {
	to := make([]T, len(from))
	for i, item := range from {
		to[i] = convert(item)
	}
	return to
}

// `result<_, string>`
type outcome struct {
	failed uint32
	err    list
}

func lowerOutcome(err error) *outcome {
	answer := &outcome{}
	if err != nil {
		*answer = outcome{1, lowerText(err.Error())}
	}
	address(answer)
	return answer
}

// No host function may be called while the host allocates memory, not even by Go's runtime.
//
//go:wasmimport wasi_snapshot_preview1 orlop_quiet
func hostQuiet(quiet uint32)

// The host calls this to allocate memory for arguments.
//
//go:wasmexport cabi_realloc
func realloc(old unsafe.Pointer, oldSize, align, size uint32) unsafe.Pointer {
	hostQuiet(1)
	fresh := unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(make([]uint64, size/8+1)))), size+1)
	copy(fresh, unsafe.Slice((*byte)(old), min(oldSize, size)))
	held = append(held, unsafe.SliceData(fresh))
	hostQuiet(0)
	return unsafe.Pointer(unsafe.SliceData(fresh))
}

//go:wasmexport orlop:types/lifecycle@1.0.0#init
func exportInit(at, length uint32) unsafe.Pointer {
	begin()
	return unsafe.Pointer(lowerOutcome(registered.Init(lift[byte](list{at, length}))))
}

//go:wasmexport orlop:types/lifecycle@1.0.0#self-test
func exportSelfTest() unsafe.Pointer {
	begin()
	return unsafe.Pointer(lowerOutcome(registered.SelfTest()))
}
