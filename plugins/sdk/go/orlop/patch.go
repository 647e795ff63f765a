package orlop

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

var pointerEscaper = strings.NewReplacer("~", "~0", "/", "~1")

// jsonPatch returns a JSON Patch (RFC 6902), or nil if the documents are equal.
func jsonPatch(from, to []byte) []byte {
	if bytes.Equal(from, to) {
		return nil
	}
	if operations := diff(nil, mustDecode[any](from), mustDecode[any](to), ""); len(operations) > 0 {
		return mustEncode(operations)
	}
	return nil
}

func diff(operations []Object, from, to any, path string) []Object {
	if from, to, ok := both[map[string]any](from, to); ok {
		for _, key := range allKeys(from, to) {
			inner := path + "/" + pointerEscaper.Replace(key)
			if _, isKept := to[key]; !isKept {
				operations = append(operations, Object{"op": "remove", "path": inner})
			} else if _, existed := from[key]; !existed {
				operations = append(operations, Object{"op": "add", "path": inner, "value": to[key]})
			} else {
				operations = diff(operations, from[key], to[key], inner)
			}
		}
		return operations
	}

	if from, to, ok := both[[]any](from, to); ok && len(from) == len(to) {
		for i := range to {
			operations = diff(operations, from[i], to[i], path+"/"+strconv.Itoa(i))
		}
		return operations
	}

	if reflect.DeepEqual(from, to) {
		return operations
	}
	return append(operations, Object{"op": "replace", "path": path, "value": to})
}

func both[T any](a, b any) (T, T, bool) {
	first, isFirst := a.(T)
	second, isSecond := b.(T)
	return first, second, isFirst && isSecond
}

func allKeys(a, b map[string]any) []string {
	return union(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
}
