package orlop

import (
	"cmp"
	"slices"
	"time"
)

// Context is one reconciliation. Writes take effect after the handler has returned without an error.
//
// The methods that write take an [Object], or a struct that embeds [Header]. They panic if the write is not declared.
type Context struct {
	Reader
	// Children are the children that exist.
	Children []Object
	// Status has fields to merge into the object's status. It requires [Reconciler.Status].
	Status Object
	// Memo is kept until the next reconciliation of this object, but lost when the leader changes.
	Memo Object
	// Attempt is the number of consecutive failures.
	Attempt int
	// Failure is a write that failed in the last reconciliation, or nil.
	Failure *Failure

	hasObject bool
	plan      plan
}

// Failure describes a write that the API server rejected.
type Failure struct {
	Op       string `json:"op"`
	Resource string `json:"resource"`
	Reason   string `json:"reason"`
	Message  string `json:"message"`
}

type plan struct {
	Queries           []Object `json:"queries,omitempty"`
	Children          []Object `json:"children,omitzero"`
	Writes            []*write `json:"writes,omitempty"`
	Status            Object   `json:"status,omitempty"`
	Conditions        []Object `json:"conditions,omitempty"`
	AfterMilliseconds int64    `json:"afterMilliseconds,omitempty"`
	Memo              Object   `json:"memo,omitzero"`
	Error             string   `json:"error,omitempty"`
}

type write struct {
	resourceID
	Op             string   `json:"op"`
	Namespace      string   `json:"namespace,omitempty"`
	Name           string   `json:"name,omitempty"`
	Subresource    string   `json:"subresource,omitempty"`
	UID            string   `json:"uid,omitempty"`
	Body           Object   `json:"body,omitempty"`
	StrategicMerge bool     `json:"strategicMerge,omitempty"`
	Propagation    string   `json:"propagation,omitempty"`
	Ignore         []string `json:"ignore,omitempty"`
	Event          Object   `json:"event,omitempty"`
}

// Child returns an existing child, or nil.
func (c *Context) Child(resource Resource, name string) Object { return c.ChildIn(resource, "", name) }

// ChildIn is like [Context.Child], in another namespace.
func (c *Context) ChildIn(resource Resource, namespace, name string) Object {
	plugin.mustFind(owns, resource.New(name, nil), "")
	namespace = c.namespaceOf(resource, namespace)
	for _, child := range c.Children {
		if resource.Matches(child) && child.Namespace() == namespace && child.Name() == name {
			return child
		}
	}
	return nil
}

// Condition sets a status condition, even if the handler then fails. It requires [Reconciler.Status].
func (c *Context) Condition(conditionType string, status bool, reason, message string) {
	if status {
		c.setCondition(conditionType, "True", reason, message)
	} else {
		c.setCondition(conditionType, "False", reason, message)
	}
}

// UnknownCondition is like [Context.Condition], with the status Unknown.
func (c *Context) UnknownCondition(conditionType, reason, message string) {
	c.setCondition(conditionType, "Unknown", reason, message)
}

func (c *Context) setCondition(conditionType, status, reason, message string) {
	others := slices.DeleteFunc(c.plan.Conditions, func(other Object) bool { return other["type"] == conditionType })
	c.plan.Conditions = append(others, Object{"type": conditionType, "status": status, "reason": reason, "message": message})
}

// Requeue reconciles again after a delay. The earliest of several calls applies.
func (c *Context) Requeue(after time.Duration) {
	// Rounds up, so that the handler does not run too early.
	delay := (max(after, 1) - 1).Milliseconds() + 1
	c.plan.AfterMilliseconds = min(delay, cmp.Or(c.plan.AfterMilliseconds, delay))
}

// RequeueAt is like [Context.Requeue], at a time.
func (c *Context) RequeueAt(at time.Time) { c.Requeue(at.Sub(c.Now)) }

// Event records a Normal Event about the object.
func (c *Context) Event(reason, message string) { c.record("Normal", reason, message) }

// WarningEvent records a Warning Event about the object.
func (c *Context) WarningEvent(reason, message string) { c.record("Warning", reason, message) }

func (c *Context) record(eventType, reason, message string) {
	if !c.hasObject {
		panic("a timer has no object to record an Event about")
	}
	event := Object{"type": eventType, "reason": reason, "message": message}
	c.plan.Writes = append(c.plan.Writes, &write{Op: "event", Event: event})
}

// Apply applies an object server-side without owning it. It requires Applies.
func (c *Context) Apply(obj any) {
	body := ToObject(obj)
	c.write(applies, body, write{Op: "apply", Name: body.Name(), Body: body})
}

// Create creates an object without owning it, and never overwrites one. It requires Creates.
func (c *Context) Create(obj any) {
	body := ToObject(obj)
	c.write(creates, body, write{Op: "create", Body: body})
}

// Patch sends a merge patch, in which nil removes a field. It requires Patches.
func (c *Context) Patch(obj, patch any, options ...PatchOption) {
	target := ToObject(obj)
	w := write{Op: "patch", Name: target.Name(), UID: target.UID(), Body: ToObject(patch)}
	for _, option := range options {
		option(&w)
	}
	if len(w.Body) > 0 {
		c.write(patches, target, w)
	}
}

// Delete deletes an object and its dependents, if it exists. It requires Deletes.
func (c *Context) Delete(obj any) {
	target := ToObject(obj)
	c.write(deletes, target, write{
		Op: "delete", Name: target.Name(), UID: target.UID(), Propagation: "Background", Ignore: []string{"NotFound"},
	})
}

func (c *Context) write(how use, target Object, w write) {
	resource := plugin.mustFind(how, target, w.Subresource)
	w.resourceID = resource.id
	w.Namespace = c.namespaceOf(resource, target.Namespace())
	c.plan.Writes = append(c.plan.Writes, &w)
}

// PatchOption changes how a patch is sent.
type PatchOption func(*write)

// Strategic sends a strategic merge patch, which merges lists such as containers.
func Strategic() PatchOption { return func(w *write) { w.StrategicMerge = true } }

// Subresource patches a subresource, which Patches must declare with [Resource.Sub].
func Subresource(name string) PatchOption { return func(w *write) { w.Subresource = name } }
