package orlop

import "unsafe"

// Plugin is `orlop:controller/reconciler`, with the lifecycle.
type Plugin interface {
	Init(config []byte) error
	SelfTest() error
	// Reconcile takes a request and returns plans. Both are JSON.
	Reconcile(request []byte) ([]byte, error)
}

//go:wasmexport orlop:controller/reconciler@1.0.0#reconcile
func exportReconcile(at, length uint32) unsafe.Pointer {
	begin()
	plans, err := registered.Reconcile(lift[byte](list{at, length}))
	if err != nil {
		return unsafe.Pointer(lowerOutcome(err))
	}
	// `result<list<u8>, string>`; both are bytes.
	answer := &outcome{0, lower(plans)}
	address(answer)
	return unsafe.Pointer(answer)
}
