package orlop

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"
)

// Reconciler is the declaration of a [Reconcile] handler.
type Reconciler struct {
	WriteAccess[*Reconciler]
	primaries []*primary
}

// Task is the declaration of a [Finalize] or [Timer] handler.
type Task struct{ WriteAccess[*Task] }

func newTask() *Task {
	task := &Task{}
	task.self = task
	return task
}

// Reconcile calls handler when an object, a child, or anything that the handler has read changes. T is [Object] or a
// pointer to a struct.
//
// The handler returns all children that should exist. Nil leaves the children as they are, and an empty slice prunes
// them all, so build the result from []orlop.Object{}.
func Reconcile[T any](handler func(*Context, T) ([]Object, error), resources ...Resource) *Reconciler {
	if len(resources) == 0 {
		invalid("Reconcile needs at least one resource")
	}
	reconcile := func(ctx *Context, obj T) error {
		children, err := handler(ctx, obj)
		if err != nil || children == nil {
			return err
		}

		ctx.children = [][]byte{}
		for _, child := range children {
			ctx.children = append(ctx.children, mustEncode(child))
		}
		return nil
	}

	plugin.mention(reconciles, resources...)
	r := &Reconciler{primaries: each(resources, controller.declare)}
	r.self = r
	for _, p := range r.primaries {
		if p.reconcile != nil {
			invalid("%s already has a reconcile handler", p.Kind)
		}
		p.reconcile = decoding(reconcile)
	}
	return r
}

// Labels restricts the handler to the objects that match a selector in the syntax of kubectl -l.
func (r *Reconciler) Labels(selector string) *Reconciler {
	for _, p := range r.primaries {
		p.LabelSelector = selector
	}
	return r
}

// Owns declares the resources of the children.
func (r *Reconciler) Owns(resources ...Resource) *Reconciler {
	plugin.declareWrites(owns, resources, "create", "delete", "patch")
	return r
}

// Status allows [Context.Condition] and the field Status of [Context].
func (r *Reconciler) Status() *Reconciler {
	for _, p := range r.primaries {
		p.hasStatus = true
		plugin.permit(p.resource.Sub("status"), "patch")
	}
	return r
}

// Finalize calls handler before an object is deleted, until it neither fails nor requeues. The finalizer is a name that
// no other controller uses, such as example.org/dns-record.
func Finalize[T any](handler func(*Context, T) error, resource Resource, finalizer string) *Task {
	plugin.mention(finalizes, resource)
	p := controller.declare(resource)
	if p.finalize != nil {
		invalid("%s already has a finalize handler", p.Kind)
	}
	p.finalize = decoding(handler)
	p.Finalizer = &finalizer

	plugin.permit(resource, "patch")
	return newTask()
}

// Timer calls handler at the start, and then after each interval.
func Timer(handler func(*Context) error, name string, interval time.Duration) *Task {
	setKind(&controller)
	if interval < time.Millisecond {
		invalid("the interval of the timer %s is %s; write it as in 60 * time.Second", name, interval)
	}
	if controller.timers[name] != nil {
		invalid("a timer named %s already exists", name)
	}

	controller.timers[name] = func(ctx *Context, _ []byte) error {
		ctx.Requeue(interval)
		return handler(ctx)
	}
	return newTask()
}

// decoding adapts a typed handler to the JSON of an object.
func decoding[C, T any](handler func(C, T) error) func(C, []byte) error {
	fields := shapeOf(reflect.TypeFor[T]())
	return func(ctx C, data []byte) error {
		var obj T
		if err := decode(fields.prune(data), &obj); err != nil {
			return fmt.Errorf("cannot decode the object: %w", err)
		}
		return handler(ctx, obj)
	}
}

type controllerFunc = func(*Context, []byte) error

type kindID struct {
	resourceID
	Kind string `json:"kind"`
}

type primary struct {
	kindID
	LabelSelector string  `json:"labelSelector,omitempty"`
	Finalizer     *string `json:"finalizer,omitempty"`

	resource  Resource
	hasStatus bool
	reconcile controllerFunc
	finalize  controllerFunc
}

type ownedKind struct {
	kindID
	Adopt     bool  `json:"adopt,omitempty"`
	Exclusive *bool `json:"exclusive,omitempty"`
}

type controllerHandlers struct {
	primaries []*primary
	timers    map[string]controllerFunc
}

var controller = controllerHandlers{timers: map[string]controllerFunc{}}

func (c *controllerHandlers) find(id resourceID) *primary {
	for _, p := range c.primaries {
		if p.resource.served() == id {
			return p
		}
	}
	return nil
}

func (c *controllerHandlers) declare(resource Resource) *primary {
	setKind(c)
	if c.find(resource.served()) == nil {
		c.primaries = append(c.primaries, &primary{kindID: kindID{resource.id, resource.kind}, resource: resource})
	}
	return c.find(resource.served())
}

func (c *controllerHandlers) describe(m *manifest) {
	var owned []ownedKind
	for _, resource := range plugin.writes[owns] {
		entry := ownedKind{kindID: kindID{resource.id, resource.kind}, Adopt: resource.adopt}
		if isExclusive := resource.sharing == exclusiveChildren; resource.sharing != 0 {
			entry.Exclusive = &isExclusive
		}
		if !slices.ContainsFunc(owned, func(other ownedKind) bool { return other.kindID == entry.kindID }) {
			owned = append(owned, entry)
		}
	}

	m.Kind = "controller"
	m.World = "orlop:handler/controller@1.0.0"
	m.Queries = plugin.queries()
	m.Controller = struct {
		Primaries []*primary  `json:"primaries,omitempty"`
		Owns      []ownedKind `json:"owns,omitempty"`
		Start     []string    `json:"start,omitempty"`
	}{c.primaries, owned, slices.Sorted(maps.Keys(c.timers))}
}

// item is the record `input`.
type item struct {
	resource        resourceID
	namespace, name string
	now             time.Time
	// object is nil for a timer.
	object     []byte
	children   []Object
	finalizing bool
	attempt    int
	failure    *Failure
	memo       any
}

// outcome is the record of that name. Its objects are JSON.
type outcome struct {
	err          error
	children     [][]byte
	status       []byte
	conditions   []condition
	requeueAfter int64
	memo         []byte
}

func (c *controllerHandlers) run(it item, host steps) (result outcome) {
	status := trackStatus(it.object)
	ctx := &Context{
		Reader:    Reader{it.namespace, it.now},
		Children:  it.children,
		Status:    status.copy,
		Memo:      Object{},
		Attempt:   it.attempt,
		Failure:   it.failure,
		hasObject: it.object != nil,
		round:     &round{host: host},
	}
	// An earlier revision of the plugin may have left any JSON.
	if memo, ok := it.memo.(map[string]any); ok {
		ctx.Memo = memo
	}

	p := c.find(it.resource)
	ctx.round.run(func() error { return c.dispatch(ctx, p, it) })
	result = outcome{err: ctx.round.err, children: ctx.children, requeueAfter: ctx.requeueAfter}

	invalid := protect(func() error {
		changed := status.changes(ctx.Status)
		if len(changed)+len(ctx.conditions) > 0 && (p == nil || !p.hasStatus) {
			return errors.New("status and conditions require Reconcile(...).Status()")
		}
		if result.conditions = ctx.conditions; len(changed) > 0 {
			result.status = mustEncode(changed)
		}

		// After an error, the host keeps the previous memo unless the outcome has one.
		if len(ctx.Memo) > 0 {
			result.memo = mustEncode(ctx.Memo)
		} else if result.err != nil && it.memo != nil {
			result.memo = []byte("{}")
		}
		return nil
	})
	result.err = cmp.Or(invalid, result.err)
	return result
}

func (c *controllerHandlers) dispatch(ctx *Context, p *primary, it item) error {
	switch {
	case p == nil && c.timers[it.name] != nil:
		return c.timers[it.name](ctx, nil)
	case p == nil || it.object == nil:
		return nil
	case it.finalizing && p.finalize != nil:
		return p.finalize(ctx, it.object)
	case !it.finalizing && p.reconcile != nil:
		return p.reconcile(ctx, it.object)
	}
	return nil
}
