package orlop

// An object with only its declared fields is a plain map, so the getters identify it by its address.

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

// fieldSet is what has been declared of an object, or of a part of one. It is nil if that is everything.
type fieldSet struct {
	// The method that declares more.
	option string
	// The path to this part, such as "spec.containers[].".
	prefix   string
	children map[string]*fieldSet
}

// partialObjects has each map that lacks undeclared fields.
var partialObjects = map[unsafe.Pointer]*fieldSet{}

func newFieldSet(option string, paths []string) *fieldSet {
	root := &fieldSet{option: option, children: map[string]*fieldSet{}}
	for _, path := range paths {
		root.add(path)
	}
	return root
}

func (f *fieldSet) add(path string) {
	step, rest, hasRest := strings.Cut(path, ".")
	key, _, _ := strings.Cut(step, "[")

	child, isKnown := f.children[key]
	switch {
	case !hasRest:
		f.children[key] = nil
	case !isKnown:
		f.children[key] = &fieldSet{f.option, f.prefix + step + ".", map[string]*fieldSet{}}
		f.children[key].add(rest)
	case child != nil:
		child.add(rest)
	}
}

func (o Object) address() unsafe.Pointer { return reflect.ValueOf(o).UnsafePointer() }

// track makes the getters of an object check their paths.
func (f *fieldSet) track(obj Object) Object {
	f.walk(map[string]any(obj), func(part Object, fields *fieldSet) { partialObjects[part.address()] = fields })
	return obj
}

func (f *fieldSet) forget(obj Object) {
	f.walk(map[string]any(obj), func(part Object, _ *fieldSet) { delete(partialObjects, part.address()) })
}

func (f *fieldSet) walk(value any, visit func(Object, *fieldSet)) {
	if f == nil {
		return
	}

	switch value := value.(type) {
	case map[string]any:
		if value == nil {
			return
		}
		visit(value, f)
		for key, child := range f.children {
			child.walk(value[key], visit)
		}
	case []any:
		for _, item := range value {
			f.walk(item, visit)
		}
	}
}

// require panics unless an absent path is really absent from the stored object.
func (f *fieldSet) require(path []string) {
	for i := 0; f != nil && i < len(path); i++ {
		child, isDeclared := f.children[path[i]]
		if !isDeclared {
			f.fail(path[i:])
		}
		f = child
	}
}

func (f *fieldSet) fail(keys []string) {
	// A declaration cannot name a key that contains a dot.
	if i := slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, ".") }); i >= 0 {
		keys = keys[:i]
	}

	path := strings.TrimSuffix(f.prefix+strings.Join(keys, "."), ".")
	if f.option == podFieldsOption && path == "metadata.name" {
		latest.needsName = true
	}
	panic(fmt.Sprintf("`%s` is not declared: add it to `%s`", path, f.option))
}

// requireName is for decoding the pending pod into a type that has a field for the name.
func (o Object) requireName(target any) {
	t := reflect.TypeOf(target)
	if evaluated == nil || o.address() != evaluated.address || t == nil || t.Kind() != reflect.Pointer {
		return
	}

	named, unnamed := reflect.New(t.Elem()).Interface(), reflect.New(t.Elem()).Interface()
	if decode([]byte(`{"metadata":{"name":"a"}}`), named) == nil &&
		decode([]byte(`{"metadata":{}}`), unnamed) == nil &&
		!reflect.DeepEqual(named, unnamed) {
		o.Name()
	}
}
