package orlop

// encoding/json makes two slow passes over the fields that a struct lacks, and they are most of an object. Removing them
// first does not change what is decoded.

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// shape has at least the fields that decoding into a type can use. It is nil if that may be anything.
type shape []shapeField

type shapeField struct {
	key   []byte
	below shape
}

// shapeOf takes the types that t is a part of, because a recursive type has no finite shape.
func shapeOf(t reflect.Type, parents ...reflect.Type) shape {
	pointer := reflect.PointerTo(t)
	decodesItself := pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	if decodesItself || slices.Contains(parents, t) {
		return nil
	}

	parents = append(parents, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return shapeOf(t.Elem(), parents...)
	case reflect.Struct:
		return structShape(t, parents)
	}
	return nil
}

// structShape lists every key that a field could have, so it needs no rules for tags and conflicts.
func structShape(t reflect.Type, parents []reflect.Type) shape {
	fields := shape{}
	for i := range t.NumField() {
		field := t.Field(i)
		below := shapeOf(field.Type, parents...)
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")

		fields.add([]byte(field.Name), below)
		if key != "" && !strings.EqualFold(key, field.Name) {
			fields.add([]byte(key), below)
		}

		if field.Anonymous && below == nil {
			return nil
		}
		if field.Anonymous {
			for _, promoted := range below {
				fields.add(promoted.key, promoted.below)
			}
		}
	}
	return fields
}

// add keeps all of a value that several fields could receive.
func (s *shape) add(key []byte, below shape) {
	if known := s.find(key); known != nil {
		known.below = nil
	} else {
		*s = append(*s, shapeField{key, below})
	}
}

// find ignores case, as decoding does.
func (s shape) find(key []byte) *shapeField {
	for i := range s {
		if bytes.EqualFold(s[i].key, key) {
			return &s[i]
		}
	}
	return nil
}

// prune returns valid JSON without the fields that are not in the shape.
func (s shape) prune(data []byte) []byte {
	if s == nil {
		return data
	}
	pruned, _ := s.appendValue(make([]byte, 0, min(len(data), 1024)), data, skipSeparators(data, 0))
	return pruned
}

// appendValue also returns the end of the value that starts at this position.
func (s shape) appendValue(out, data []byte, at int) ([]byte, int) {
	if s == nil || at == len(data) || (data[at] != '{' && data[at] != '[') {
		end := endOfValue(data, at)
		return append(out, data[at:end]...), end
	}

	isObject := data[at] == '{'
	out = append(out, data[at])
	start := len(out)
	for at = skipSeparators(data, at+1); data[at] != '}' && data[at] != ']'; at = skipSeparators(data, at) {
		var key []byte
		below := s
		if isObject {
			key = data[at:endOfString(data, at)]
			at = skipSeparators(data, at+len(key))

			if field := s.find(key[1 : len(key)-1]); field != nil {
				below = field.below
			} else if bytes.IndexByte(key, '\\') >= 0 {
				below = nil
			} else {
				at = endOfValue(data, at)
				continue
			}
		}

		if len(out) > start {
			out = append(out, ',')
		}
		if isObject {
			out = append(append(out, key...), ':')
		}
		out, at = below.appendValue(out, data, at)
	}
	return append(out, data[at]), at + 1
}

func skipSeparators(data []byte, at int) int {
	for at < len(data) && (data[at] <= ' ' || data[at] == ',' || data[at] == ':') {
		at++
	}
	return at
}

func endOfValue(data []byte, at int) int {
	for depth := 0; at < len(data); at++ {
		switch data[at] {
		case '"':
			at = endOfString(data, at) - 1
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 {
				return at
			}
			depth--
		case ',':
			if depth == 0 {
				return at
			}
		}
	}
	return at
}

func endOfString(data []byte, at int) int {
	for at++; data[at] != '"'; at++ {
		if data[at] == '\\' {
			at++
		}
	}
	return at + 1
}
