package orlop

import "reflect"

// statusTracker finds what a handler has changed in the status.
type statusTracker struct{ original, copy Object }

func trackStatus(object []byte) *statusTracker {
	read := func() Object {
		var fields struct{ Status map[string]any }
		if decode(object, &fields) != nil || fields.Status == nil {
			return Object{}
		}
		return fields.Status
	}
	return &statusTracker{original: read(), copy: read()}
}

// changes returns the fields that have changed, with nil for those that were deleted.
func (t *statusTracker) changes(status Object) Object {
	changed := Object{}
	for key := range t.original {
		if _, ok := t.copy[key]; !ok {
			changed[key] = nil
		}
	}
	for key, value := range status {
		if !reflect.DeepEqual(t.original[key], toTree(value)) {
			changed[key] = value
		}
	}
	return changed
}
