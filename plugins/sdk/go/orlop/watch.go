package orlop

import (
	"cmp"
	"maps"
	"slices"
)

type objectKey struct{ namespace, name string }

// watch has the objects of a resource that scheduling rules read.
type watch struct {
	fields  *fieldSet
	objects map[objectKey]Object
	// Nil after a change.
	sorted []Object
}

// store applies a change. data is empty if the object was deleted.
func (w *watch) store(key objectKey, data []byte) {
	w.sorted = nil
	w.fields.forget(w.objects[key])

	if len(data) == 0 {
		delete(w.objects, key)
	} else {
		w.objects[key] = w.fields.track(mustDecode[Object](data))
	}
}

func (w *watch) clear() {
	for key := range w.objects {
		w.store(key, nil)
	}
}

func (w *watch) list() []Object {
	if w.sorted == nil {
		keys := slices.SortedFunc(maps.Keys(w.objects), func(a, b objectKey) int {
			return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
		})
		w.sorted = each(keys, func(key objectKey) Object { return w.objects[key] })
	}
	return w.sorted
}
