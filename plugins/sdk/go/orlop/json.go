package orlop

import (
	"bytes"
	"encoding/json"
)

// mustEncode panics on a value that has no JSON form, which is a mistake in the program.
func mustEncode(value any) []byte {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}

// decode keeps untyped numbers as json.Number, because float64 would round large integers.
func decode(data []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(into)
}

func mustDecode[T any](data []byte) (value T) {
	if err := decode(data, &value); err != nil {
		panic(err)
	}
	return value
}

// toTree returns a deep copy that consists only of the types that decode produces.
func toTree(value any) any { return mustDecode[any](mustEncode(value)) }

func dropNulls(tree any) any {
	switch tree := tree.(type) {
	case map[string]any:
		for key, value := range tree {
			if dropNulls(value) == nil {
				delete(tree, key)
			}
		}
	case []any:
		for _, item := range tree {
			dropNulls(item)
		}
	}
	return tree
}
