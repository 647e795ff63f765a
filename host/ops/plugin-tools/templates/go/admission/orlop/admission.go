package orlop

import (
	"encoding/json"
	"unsafe"
)

// Operations of a Request.
const (
	Create uint32 = 1 + iota
	Update
	Delete
	Connect
)

// Request is one request.
type Request struct {
	Operation                          uint32
	Group, Version, Resource           string
	Subresource, Kind, Namespace, Name string
	DryRun                             bool
	Object, OldObject                  []byte
	Context                            [][]byte
	Attributes                         []byte
	Seed                               uint64
}

// Verdict is the decision about a request. Patch and Status are JSON.
type Verdict struct {
	Allowed       bool
	Patch, Status []byte
	Warnings      []string
}

// Plugin is `orlop:admission/plugin`, with the lifecycle.
type Plugin interface {
	Init(config []byte) error
	SelfTest() error
	// Mutate may change the object. It is called only if the manifest declares the phase `mutate`.
	Mutate(request *Request) Verdict
	// Validate may deny the request. It is called only if the manifest declares the phase `validate`.
	Validate(request *Request) Verdict
}

// Mutate changes nothing.
func (Defaults) Mutate(*Request) Verdict { return Allow() }

// Validate allows everything.
func (Defaults) Validate(*Request) Verdict { return Allow() }

// Allow admits a request unchanged.
func Allow() Verdict { return Verdict{Allowed: true} }

// Forbid denies a request with status 403 and Kubernetes' wording: `pods "web" is forbidden: ` followed by the
// reason.
func Forbid(request *Request, reason string) Verdict {
	details := map[string]string{"name": request.Name, "kind": request.Resource}
	resource := request.Resource
	if request.Group != "" {
		details["group"] = request.Group
		resource += "." + request.Group
	}
	status, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Status", "metadata": struct{}{}, "status": "Failure",
		"code": 403, "reason": "Forbidden", "details": details,
		"message": resource + " \"" + request.Name + "\" is forbidden: " + reason,
	})
	if err != nil {
		panic(err)
	}
	return Verdict{Status: status}
}

type request struct {
	operation                                                    uint32
	group, version, resource, subresource, kind, namespace, name list
	dryRun                                                       uint32
	object, oldObject, context, attributes                       list
	seed                                                         uint64
}

type verdict struct {
	allowed                 uint32
	patch, status, warnings list
}

func answer(at, length uint32, decide func(*Request) Verdict) unsafe.Pointer {
	begin()
	requests := lift[request](list{at, length})
	verdicts := make([]verdict, len(requests))
	for i := range requests {
		r := &requests[i]
		given := decide(&Request{
			Operation: r.operation, Group: liftText(r.group), Version: liftText(r.version),
			Resource: liftText(r.resource), Subresource: liftText(r.subresource), Kind: liftText(r.kind),
			Namespace: liftText(r.namespace), Name: liftText(r.name), DryRun: r.dryRun&0xff != 0,
			Object: lift[byte](r.object), OldObject: lift[byte](r.oldObject),
			Context: each(lift[list](r.context), lift[byte]), Attributes: lift[byte](r.attributes), Seed: r.seed,
		})
		verdicts[i] = verdict{
			patch: lower(given.Patch), status: lower(given.Status), warnings: lower(each(given.Warnings, lowerText)),
		}
		if given.Allowed {
			verdicts[i].allowed = 1
		}
	}
	answer := lower(verdicts)
	address(&answer)
	return unsafe.Pointer(&answer)
}

//go:wasmexport orlop:admission/plugin@1.0.0#mutate
func exportMutate(at, length uint32) unsafe.Pointer {
	return answer(at, length, registered.Mutate)
}

//go:wasmexport orlop:admission/plugin@1.0.0#validate
func exportValidate(at, length uint32) unsafe.Pointer {
	return answer(at, length, registered.Validate)
}
