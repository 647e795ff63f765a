package orlop

import (
	"maps"
	"reflect"
	"slices"
)

// statusTracker finds what a handler has changed in the status.
type statusTracker struct {
	original Object
	copy     Object
	// maps are the nested maps of copy, each with the keys that it had.
	maps []trackedMap
}

type trackedMap struct {
	fields map[string]any
	keys   []string
}

func trackStatus(object []byte) *statusTracker {
	read := func() Object {
		var fields struct{ Status map[string]any }
		if decode(object, &fields) != nil || fields.Status == nil {
			return Object{}
		}
		return fields.Status
	}

	tracker := &statusTracker{original: read(), copy: read()}
	tracker.track(tracker.copy)
	return tracker
}

func (t *statusTracker) track(fields map[string]any) {
	t.maps = append(t.maps, trackedMap{fields, slices.Collect(maps.Keys(fields))})
	for _, value := range fields {
		if nested, ok := value.(map[string]any); ok {
			t.track(nested)
		}
	}
}

// patch returns a merge patch. A key that was deleted is removed, but a map that was assigned is merged.
func (t *statusTracker) patch(status Object) Object {
	for _, tracked := range t.maps {
		for _, key := range tracked.keys {
			if _, ok := tracked.fields[key]; !ok {
				tracked.fields[key] = nil
			}
		}
	}

	patch := Object{}
	for key, value := range status {
		if !reflect.DeepEqual(t.original[key], toTree(value)) {
			patch[key] = value
		}
	}
	return patch
}
