package orlop

import (
	"bytes"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Operation is what a request does.
type Operation string

// The operations of a request.
const (
	Create  Operation = "CREATE"
	Update  Operation = "UPDATE"
	Delete  Operation = "DELETE"
	Connect Operation = "CONNECT"
)

const (
	maxWarnings     = 16
	maxWarningBytes = 256
)

// User is the sender of a request.
type User struct {
	Username string              `json:"username"`
	UID      string              `json:"uid"`
	Groups   []string            `json:"groups"`
	Extra    map[string][]string `json:"extra"`
}

// AdmissionContext is one request. It is allowed unless a handler calls Deny.
type AdmissionContext struct {
	Reader
	Operation   Operation
	Name        string
	Subresource string
	DryRun      bool
	User        User

	// object includes the changes of earlier handlers.
	object   []byte
	old      []byte
	denials  []string
	warnings []string
}

// Old returns the stored object in an update or a deletion, and otherwise nil.
func (c *AdmissionContext) Old() Object {
	if len(c.old) == 0 {
		return nil
	}
	return mustDecode[Object](c.old)
}

// Deny rejects the request. The handler continues, and the client receives all messages.
func (c *AdmissionContext) Deny(format string, args ...any) {
	c.denials = append(c.denials, fmt.Sprintf(format, args...))
}

// Warn shows a warning to the client.
func (c *AdmissionContext) Warn(format string, args ...any) {
	if len(c.warnings) < maxWarnings {
		message := fmt.Sprintf(format, args...)
		c.warnings = append(c.warnings, strings.ToValidUTF8(message[:min(len(message), maxWarningBytes)], ""))
	}
}

// AdmissionRule is the declaration of a [Validate] or [Mutate] handler.
type AdmissionRule struct {
	ReadAccess[*AdmissionRule]
	phase      string
	resources  []Resource
	operations []Operation
	handler    func(*AdmissionContext, []byte) error
}

// Validate calls handler before an object is stored. For [Delete], it receives the stored object. T is [Object] or a
// pointer to a struct.
//
// An error is not a denial: it means that the handler could not decide, and the failure policy applies.
func Validate[T any](handler func(*AdmissionContext, T) error, resources ...Resource) *AdmissionRule {
	return admission.declare("validate", resources, decoding(handler))
}

// Mutate is like [Validate], but runs earlier, and the handler changes the object in place. Fields that T lacks are kept.
func Mutate[T any](handler func(*AdmissionContext, T) error, resources ...Resource) *AdmissionRule {
	t := reflect.TypeFor[T]()
	if t.Kind() != reflect.Pointer && t.Kind() != reflect.Map {
		invalid("a Mutate handler must take an orlop.Object or a pointer, not %s", t)
	}
	checkMutable(t, map[reflect.Type]bool{})

	return admission.declare("mutate", resources, decoding(func(ctx *AdmissionContext, obj T) error {
		before := mustEncode(obj)
		if err := handler(ctx, obj); err != nil {
			return err
		}
		after := mustEncode(obj)
		if bytes.Equal(before, after) {
			return nil
		}

		merged, err := merge(mustDecode[any](ctx.object), mustDecode[any](before), mustDecode[any](after), "")
		if err == nil {
			ctx.object = mustEncode(merged)
		}
		return err
	}))
}

// Operations replaces the default, which is [Create] and [Update].
func (r *AdmissionRule) Operations(first Operation, more ...Operation) *AdmissionRule {
	r.operations = append([]Operation{first}, more...)
	return r
}

func (r *AdmissionRule) matches(request *admissionRequest) bool {
	covers := func(pattern, value string) bool { return pattern == "*" || pattern == value }
	selects := func(resource Resource) bool {
		// Until the host has found the resource of a kind, it sends the requests of the whole group.
		name := request.resource
		if resource.isUnresolved() {
			name = request.kind
		}
		return covers(resource.group(), request.group) &&
			covers(resource.served().Resource, name) &&
			covers(resource.subresource, request.subresource)
	}
	return slices.Contains(r.operations, request.operation) && slices.ContainsFunc(r.resources, selects)
}

type admissionHandlers struct{ rules []*AdmissionRule }

var admission admissionHandlers

func (a *admissionHandlers) declare(
	phase string, resources []Resource, handler func(*AdmissionContext, []byte) error,
) *AdmissionRule {
	setKind(a)
	if len(resources) == 0 {
		invalid("an admission handler needs at least one resource")
	}

	plugin.mention(admits, resources...)
	rule := &AdmissionRule{phase: phase, resources: resources, operations: []Operation{Create, Update}, handler: handler}
	rule.self = rule
	a.rules = append(a.rules, rule)
	return rule
}

func (a *admissionHandlers) describe(m *manifest) {
	type target struct{ group, path string }
	var targets []target
	var phases []string
	operations := map[target][]Operation{}
	versions := map[target][]string{}
	needsOld := false
	for _, rule := range a.rules {
		phases = union(phases, []string{rule.phase})
		needsOld = needsOld || slices.Contains(rule.operations, Update) || slices.Contains(rule.operations, Delete)
		for _, resource := range rule.resources {
			t := target{resource.group(), resource.path()}
			if operations[t] == nil {
				targets = append(targets, t)
			}
			operations[t] = union(operations[t], rule.operations)
			versions[t] = union(versions[t], []string{path.Base(resource.id.APIVersion)})
		}
	}

	rules := each(targets, func(t target) Object {
		slices.Sort(versions[t])
		return Object{
			"operations": operations[t], "apiGroups": []string{t.group}, "apiVersions": versions[t],
			"resources": []string{t.path}, "scope": "*",
		}
	})
	m.Kind = "admission"
	m.World = "orlop:admission/admission@2.0.0"
	plugin.checkReads(false)
	m.Queries = plugin.queries()

	section := Object{"phases": phases, "rules": rules, "oldObject": needsOld}
	if plugin.info.Policy.isDeclared() {
		section["policy"] = plugin.info.Policy
	}
	m.Admission = section
}

type admissionRequest struct {
	operation                    Operation
	group, resource, subresource string
	kind, namespace, name        string
	dryRun                       bool
	object, old, attributes      []byte
}

// The cases of the variant outcome in admission.wit.
const (
	outcomeAllow = iota
	outcomeDeny
	outcomeAsk
	outcomeFail
)

type verdict struct {
	outcome  uint8
	value    []byte
	warnings []string
}

func (a *admissionHandlers) decide(phase string, request *admissionRequest) verdict {
	attributes := mustDecode[struct {
		Now     int64
		User    User
		Answers []answer
	}](request.attributes)
	ctx := &AdmissionContext{
		Reader:      Reader{request.namespace, time.UnixMilli(attributes.Now).UTC()},
		Operation:   request.operation,
		Name:        request.name,
		Subresource: request.subresource,
		DryRun:      request.dryRun,
		User:        attributes.User,
		object:      request.subject(),
		old:         request.old,
	}

	r := runRound(attributes.Answers, func() error {
		for _, rule := range a.rules {
			if rule.phase != phase || !rule.matches(request) {
				continue
			}
			if err := rule.handler(ctx, ctx.object); err != nil {
				return err
			}
		}
		return nil
	})

	switch {
	case r.query != nil:
		return verdict{outcome: outcomeAsk, value: mustEncode([]Object{r.query})}
	case len(ctx.denials) > 0:
		// A denial takes precedence over a later error, which the failure policy might ignore.
		return verdict{outcomeDeny, request.forbidden(ctx.denials, r.err == nil), ctx.warnings}
	case r.err != nil:
		return verdict{outcome: outcomeFail, value: []byte(strings.ToValidUTF8(errorText(r.err), "\uFFFD"))}
	case phase == "mutate" && len(request.object) > 0:
		return verdict{outcomeAllow, jsonPatch(request.object, ctx.object), ctx.warnings}
	}
	return verdict{warnings: ctx.warnings}
}

// subject returns the object that handlers receive.
func (r *admissionRequest) subject() []byte {
	switch {
	case len(r.object) > 0:
		return r.object
	case len(r.old) > 0:
		return r.old
	}
	return []byte("{}")
}

// forbidden lists the denials as causes only if the handlers have finished, because the host compares the causes with
// those of the stored object.
func (r *admissionRequest) forbidden(denials []string, isComplete bool) []byte {
	subject := r.resource
	details := Object{"kind": r.resource}
	if r.group != "" {
		subject += "." + r.group
		details["group"] = r.group
	}
	if r.name != "" {
		subject += fmt.Sprintf(" %q", r.name)
		details["name"] = r.name
	}
	if isComplete {
		details["causes"] = each(denials, func(denial string) Object {
			return Object{"reason": "Violation", "message": denial}
		})
	}

	message := strings.Join(denials, "; ")
	return mustEncode(Object{
		"apiVersion": "v1", "kind": "Status", "metadata": Object{}, "status": "Failure",
		"code": 403, "reason": "Forbidden", "message": subject + " is forbidden: " + message, "details": details,
	})
}
