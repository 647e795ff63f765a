// Code generated from wit/handler by `cargo xtask bindings`. DO NOT EDIT.

package orlop

import "unsafe"

type wireTarget struct {
	apiVersion list
	plural     list
	namespace  list
	name       list
}

type wireIndexKey struct {
	path  list
	value list
}

type wireSelection struct {
	apiVersion    list
	plural        list
	namespace     list
	labelSelector list
	index         option[wireIndexKey]
}

type wireVerb uint8

const (
	wireVerbCreate              = 0
	wireVerbApply               = 1
	wireVerbMergePatch          = 2
	wireVerbStrategicMergePatch = 3
	wireVerbJsonPatch           = 4
)

type wirePropagation uint8

const (
	wirePropagationBackground = 0
	wirePropagationForeground = 1
	wirePropagationOrphan     = 2
)

type wireHeader struct {
	name  list
	value list
}

type wireRequest struct {
	endpoint list
	method   list
	url      list
	headers  list
	body     list
}

type wireResponse struct {
	status  uint16
	headers list
	body    list
}

type wireImage struct {
	digest   list
	verified bool
}

type wireRejection struct {
	code    uint16
	reason  list
	message list
}

type wireStepError struct {
	tag     uint8
	payload [5]uint32
}

const (
	wireStepErrorRejected    = 0
	wireStepErrorFailed      = 1
	wireStepErrorInterrupted = 2
)

//go:wasmimport orlop:handler/steps@1.0.0 get-object
func importGetObject(p0, p1, p2, p3, p4, p5, p6, p7 uint32, result unsafe.Pointer)

func stepGetObject(target wireTarget) (option[list], *wireStepError) {
	result := hold[[7]uint32]()
	importGetObject(target.apiVersion.at, target.apiVersion.length, target.plural.at, target.plural.length, target.namespace.at, target.namespace.length, target.name.at, target.name.length, result)
	return liftStep[option[list]](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 list-objects
func importListObjects(p0, p1, p2, p3, p4, p5, p6, p7, p8, p9, p10, p11, p12 uint32, result unsafe.Pointer)

func stepListObjects(selection wireSelection) (list, *wireStepError) {
	result := hold[[7]uint32]()
	importListObjects(selection.apiVersion.at, selection.apiVersion.length, selection.plural.at, selection.plural.length, selection.namespace.at, selection.namespace.length, selection.labelSelector.at, selection.labelSelector.length, lowerBool(selection.index.some), selection.index.value.path.at, selection.index.value.path.length, selection.index.value.value.at, selection.index.value.value.length, result)
	return liftStep[list](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 write-object
func importWriteObject(p0, p1, p2, p3, p4, p5, p6, p7, p8, p9, p10, p11, p12, p13, p14 uint32, result unsafe.Pointer)

func stepWriteObject(verb wireVerb, target wireTarget, subresource list, uid list, body list) (list, *wireStepError) {
	result := hold[[7]uint32]()
	importWriteObject(uint32(verb), target.apiVersion.at, target.apiVersion.length, target.plural.at, target.plural.length, target.namespace.at, target.namespace.length, target.name.at, target.name.length, subresource.at, subresource.length, uid.at, uid.length, body.at, body.length, result)
	return liftStep[list](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 delete-object
func importDeleteObject(p0, p1, p2, p3, p4, p5, p6, p7, p8, p9, p10 uint32, result unsafe.Pointer)

func stepDeleteObject(target wireTarget, uid list, propagation wirePropagation) (struct{}, *wireStepError) {
	result := hold[[7]uint32]()
	importDeleteObject(target.apiVersion.at, target.apiVersion.length, target.plural.at, target.plural.length, target.namespace.at, target.namespace.length, target.name.at, target.name.length, uid.at, uid.length, uint32(propagation), result)
	return liftStep[struct{}](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 send-request
func importSendRequest(p0, p1, p2, p3, p4, p5, p6, p7, p8, p9 uint32, result unsafe.Pointer)

func stepSendRequest(request wireRequest) (wireResponse, *wireStepError) {
	result := hold[[7]uint32]()
	importSendRequest(request.endpoint.at, request.endpoint.length, request.method.at, request.method.length, request.url.at, request.url.length, request.headers.at, request.headers.length, request.body.at, request.body.length, result)
	return liftStep[wireResponse](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 look-up-image
func importLookUpImage(p0, p1, p2, p3 uint32, result unsafe.Pointer)

func stepLookUpImage(reference list, publicKeys list) (wireImage, *wireStepError) {
	result := hold[[7]uint32]()
	importLookUpImage(reference.at, reference.length, publicKeys.at, publicKeys.length, result)
	return liftStep[wireImage](result)
}

//go:wasmimport orlop:handler/steps@1.0.0 record-event
func importRecordEvent(p0, p1, p2, p3, p4 uint32, result unsafe.Pointer)

func stepRecordEvent(warning bool, reason list, message list) (struct{}, *wireStepError) {
	result := hold[[7]uint32]()
	importRecordEvent(lowerBool(warning), reason.at, reason.length, message.at, message.length, result)
	return liftStep[struct{}](result)
}

type wireFailure struct {
	op      list
	plural  list
	reason  list
	message list
}

type wireInput struct {
	key        wireTarget
	now        uint64
	object     option[list]
	children   list
	finalizing bool
	attempt    uint32
	failure    option[wireFailure]
	memo       option[list]
}

type wireCondition struct {
	kind    list
	status  option[bool]
	reason  list
	message list
}

type wireOutcome struct {
	error        option[list]
	children     option[list]
	status       option[list]
	conditions   list
	requeueAfter option[uint64]
	memo         option[list]
}
