package orlop

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// merge applies a handler's changes to the original object, and keeps the fields that the handler's type lacks.
// before and after are the JSON of the handler's value.
func merge(original, before, after any, path string) (any, error) {
	if reflect.DeepEqual(before, after) {
		return original, nil
	}
	if before, after, ok := both[map[string]any](before, after); ok {
		fields, _ := original.(map[string]any)
		return mergeFields(fields, before, after, path)
	}
	if before, after, ok := both[[]any](before, after); ok {
		if items, _ := original.([]any); len(items) == len(before) {
			return mergeItems(items, before, after, path)
		}
	}
	return dropNulls(after), nil
}

func mergeFields(original, before, after map[string]any, path string) (any, error) {
	merged := map[string]any{}
	maps.Copy(merged, original)
	for _, key := range allKeys(before, after) {
		value, err := merge(original[key], before[key], after[key], path+"."+key)
		if err != nil {
			return nil, err
		}
		if value != nil {
			merged[key] = value
		} else if original[key] != nil {
			delete(merged, key)
		}
	}
	return merged, nil
}

func mergeItems(original, before, after []any, path string) (any, error) {
	sources, isKept := matchItems(before, after)

	// An item that seems removed may instead have become a new one, or be confused with a twin that remains.
	for i := range before {
		if isKept[i] {
			continue
		}
		mayBeEdited := slices.Contains(sources, -1) && hasHiddenFields(original[i], before[i])
		hasTwin := slices.ContainsFunc(sources, func(j int) bool {
			return j >= 0 && reflect.DeepEqual(before[i], before[j]) && !reflect.DeepEqual(original[i], original[j])
		})
		if mayBeEdited || hasTwin {
			return nil, fmt.Errorf("cannot tell which items of %s were changed: declare the list as []orlop.Object", path)
		}
	}

	merged := make([]any, len(after))
	for j, i := range sources {
		if i < 0 {
			merged[j] = dropNulls(after[j])
			continue
		}
		var err error
		if merged[j], err = merge(original[i], before[i], after[j], path+"[]"); err != nil {
			return nil, err
		}
	}
	return merged, nil
}

// matchItems returns the earlier position of each item of after, or -1, and whether each item of before remains.
func matchItems(before, after []any) (sources []int, isKept []bool) {
	sources = slices.Repeat([]int{-1}, len(after))
	isKept = make([]bool, len(before))
	isInPlace := len(before) == len(after)
	pair := func(isSame func(i, j int) bool) {
		for j := range after {
			for i := 0; i < len(before) && sources[j] < 0; i++ {
				if !isKept[i] && isSame(i, j) {
					sources[j] = i
					isKept[i] = true
					isInPlace = isInPlace && i == j
				}
			}
		}
	}

	pair(func(i, j int) bool { return isInPlace && i == j && reflect.DeepEqual(before[i], after[j]) })
	pair(func(i, j int) bool { return reflect.DeepEqual(before[i], after[j]) })
	pair(func(i, j int) bool { return itemName(before[i]) != "" && itemName(before[i]) == itemName(after[j]) })
	pair(func(i, j int) bool { return isInPlace && i == j && itemName(before[i]) == "" })
	return sources, isKept
}

func itemName(item any) string {
	fields, _ := item.(map[string]any)
	name, _ := fields["name"].(string)
	return name
}

// hasHiddenFields reports whether the handler's view of a value lacks any of its fields.
func hasHiddenFields(original, view any) bool {
	return slices.ContainsFunc(diff(nil, original, view, ""), func(operation Object) bool { return operation["op"] == "remove" })
}

// checkMutable rejects types whose JSON would make merge lose a change or a field.
func checkMutable(t reflect.Type, seen map[reflect.Type]bool) {
	isOpaque := func(t reflect.Type) bool {
		return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
	}
	if seen[t] || isOpaque(t) {
		return
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		checkMutable(t.Elem(), seen)
	case reflect.Struct:
		for _, field := range jsonFields(t) {
			isStruct := field.Type.Kind() == reflect.Struct && !isOpaque(field.Type)
			if isStruct && strings.Contains(field.Tag.Get("json"), ",omitzero") {
				invalid("remove omitzero from the field %s: a mutation could drop the fields that it lacks", field.Name)
			}
			checkMutable(field.Type, seen)
		}
	}
}
