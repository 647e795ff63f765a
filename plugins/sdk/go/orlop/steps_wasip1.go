package orlop

// Converts between the records of orlop:handler and the SDK's types.

import (
	"encoding/base64"
	"errors"
	"strings"
	"time"
	"unsafe"
)

//go:wasmexport orlop:handler/handler@1.0.0#reconcile
func exportReconcile(input unsafe.Pointer) unsafe.Pointer {
	it, err := liftItem((*wireInput)(input))
	if err != nil {
		return respond(lowerOutcome(outcome{err: err}))
	}

	// The bytes of the children have been parsed.
	release(0)
	return respond(lowerOutcome(controller.run(it, hostSteps{})))
}

func liftItem(input *wireInput) (it item, err error) {
	it = item{
		resource:   resourceID{liftText(input.key.apiVersion), liftText(input.key.plural)},
		namespace:  liftText(input.key.namespace),
		name:       liftText(input.key.name),
		now:        time.UnixMilli(int64(input.now)).UTC(),
		finalizing: input.finalizing,
		attempt:    int(input.attempt),
	}
	if input.object.some {
		it.object = lift[byte](input.object.value)
	}
	if f := input.failure.value; input.failure.some {
		it.failure = &Failure{liftText(f.op), liftText(f.plural), liftText(f.reason), liftText(f.message)}
	}
	if input.memo.some {
		err = decode(lift[byte](input.memo.value), &it.memo)
	}

	it.children = make([]Object, input.children.length)
	for i, child := range lift[list](input.children) {
		err = errors.Join(err, decode(lift[byte](child), &it.children[i]))
	}
	return it, err
}

func lowerOutcome(result outcome) (lowered wireOutcome) {
	if result.err != nil {
		lowered.error = some(lowerText(errorText(result.err)))
	}
	if result.children != nil {
		lowered.children = some(lower(each(result.children, lower[byte])))
	}
	lowered.status = option[list]{result.status != nil, lower(result.status)}
	lowered.memo = option[list]{result.memo != nil, lower(result.memo)}
	lowered.requeueAfter = option[uint64]{result.requeueAfter > 0, uint64(result.requeueAfter)}
	lowered.conditions = lower(each(result.conditions, func(c condition) wireCondition {
		status := option[bool]{c.status != "Unknown", c.status == "True"}
		return wireCondition{lowerText(c.kind), status, lowerText(c.reason), lowerText(c.message)}
	}))
	return lowered
}

// joinObjects returns a list of JSON objects as one JSON array.
func joinObjects(objects list) []byte {
	return []byte("[" + strings.Join(each(lift[list](objects), liftText), ",") + "]")
}

type hostSteps struct{}

func (hostSteps) answer(kind string, query Object) ([]byte, error) {
	defer release(len(held))
	text := func(path ...string) list { return lowerText(query.Text(path...)) }

	switch kind {
	case "get":
		found, failure := stepGetObject(wireTarget{text("apiVersion"), text("resource"), text("namespace"), text("name")})
		if !found.some {
			return []byte("null"), liftError(failure)
		}
		return lift[byte](found.value), nil
	case "list":
		index := option[wireIndexKey]{query["index"] != nil, wireIndexKey{text("index", "path"), text("index", "value")}}
		selection := wireSelection{text("apiVersion"), text("resource"), text("namespace"), text("labelSelector"), index}
		found, failure := stepListObjects(selection)
		return joinObjects(found), liftError(failure)
	case "image":
		keys := query.Texts("publicKeys")
		image, failure := stepLookUpImage(text("reference"), lower(each(keys, lowerText)))
		return mustEncode(Image{liftText(image.digest), image.verified}), liftError(failure)
	}
	return sendRequest(query)
}

func sendRequest(query Object) ([]byte, error) {
	var headers []wireHeader
	for name, value := range query.TextMap("headers") {
		headers = append(headers, wireHeader{lowerText(name), lowerText(value)})
	}
	body, err := base64.StdEncoding.DecodeString(query.Text("body"))
	if err != nil {
		return nil, err
	}

	text := func(field string) list { return lowerText(query.Text(field)) }
	got, failure := stepSendRequest(wireRequest{text("endpoint"), text("method"), text("url"), lower(headers), lower(body)})

	response := Response{Status: int(got.status), Headers: map[string]string{}, Body: lift[byte](got.body)}
	for _, header := range lift[wireHeader](got.headers) {
		response.Headers[liftText(header.name)] = liftText(header.value)
	}
	return mustEncode(response), liftError(failure)
}

var wireVerbs = map[verb]wireVerb{
	create:              wireVerbCreate,
	apply:               wireVerbApply,
	mergePatch:          wireVerbMergePatch,
	strategicMergePatch: wireVerbStrategicMergePatch,
}

var wirePropagations = map[Propagation]wirePropagation{
	Background: wirePropagationBackground,
	Foreground: wirePropagationForeground,
	Orphan:     wirePropagationOrphan,
}

func (hostSteps) write(w write) ([]byte, error) {
	defer release(len(held))
	target := wireTarget{lowerText(w.resource.APIVersion), lowerText(w.resource.Resource), lowerText(w.namespace), lowerText(w.name)}

	if w.verb == remove {
		_, failure := stepDeleteObject(target, lowerText(w.uid), wirePropagations[w.propagation])
		return []byte("null"), liftError(failure)
	}
	body := lower(mustEncode(w.body))
	stored, failure := stepWriteObject(wireVerbs[w.verb], target, lowerText(w.subresource), lowerText(w.uid), body)
	return lift[byte](stored), liftError(failure)
}

func (hostSteps) event(warning bool, reason, message string) error {
	defer release(len(held))
	_, failure := stepRecordEvent(warning, lowerText(reason), lowerText(message))
	return liftError(failure)
}

// liftStep reads a result whose payload has an alignment of four bytes.
func liftStep[T any](result unsafe.Pointer) (value T, failure *wireStepError) {
	payload := unsafe.Add(result, 4)
	if *(*bool)(result) {
		return value, (*wireStepError)(payload)
	}
	return *(*T)(payload), nil
}

func liftError(failure *wireStepError) error {
	if failure == nil {
		return nil
	}

	payload := unsafe.Pointer(&failure.payload)
	switch failure.tag {
	case wireStepErrorRejected:
		rejection := (*wireRejection)(payload)
		return &APIError{int(rejection.code), liftText(rejection.reason), liftText(rejection.message)}
	case wireStepErrorFailed:
		return errors.New(liftText(*(*list)(payload)))
	}
	return errInterrupted
}
