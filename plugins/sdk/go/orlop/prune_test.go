package orlop

import (
	"encoding/json"
	"reflect"
	"testing"
)

type prunedTree struct {
	Name     string       `json:"name"`
	Children []prunedTree `json:"children"`
}

type prunedPod struct {
	Header
	Spec *struct {
		HostPID    bool `json:"hostpid"`
		Untagged   []int
		Invalid    string `json:"a'b"`
		Containers []struct {
			Image string `json:"image"`
		} `json:"containers"`
		Raw   json.RawMessage `json:"raw"`
		Any   any             `json:"any"`
		Tree  prunedTree      `json:"tree"`
		Empty *struct{}       `json:"empty"`
		Lower struct{ A int } `json:"twin"`
		Upper struct{ B int } `json:"Twin"`
	} `json:"spec"`
}

func TestPruningKeepsOnlyWhatAStructCanReceive(t *testing.T) {
	pod := `{"metadata":{"name":"a","managedFields":[{"x":"}"}]},"spec":{"containers":[{"env":[1],"image":"i"},{}]},"status":2}`
	expected := `{"metadata":{"name":"a"},"spec":{"containers":[{"image":"i"},{}]}}`

	if got := string(shapeOf(reflect.TypeFor[*prunedPod]()).prune([]byte(pod))); got != expected {
		t.Errorf("got %s", got)
	}
	if shapeOf(reflect.TypeFor[Object]()) != nil {
		t.Error("an untyped object needs every field")
	}
}

func FuzzPruningDoesNotChangeWhatIsDecoded(f *testing.F) {
	for _, seed := range []string{
		`{"kind":"Pod","metadata":{"labels":{"a":"\\\"]"},"creationTimestamp":"2027-01-01T00:00:00Z","x":[[]]}}`,
		` { "other" : "\\" , "spec" : { "hostPID" : true , "untagged" : [ 1 , 2 ] , "invalid" : "x" } } `,
		`{"sp\u0065c":{"raw":{"a": 1},"any":[{"b":null}],"empty":{"c":1},"twin":{"A":1,"B":2},"Twin":{"A":3,"B":4}}}`,
		`{"spec":{"tree":{"name":"a","x":1,"children":[{"name":"b","children":[{"name":"c"}]}]},"containers":null}}`,
		`{"ſpec":{"containers":[{"image":1}]}}`,
		`{"spec":[]}`,
		`null`,
	} {
		f.Add([]byte(seed))
	}

	fields := shapeOf(reflect.TypeFor[*prunedPod]())
	f.Fuzz(func(t *testing.T, data []byte) {
		if !json.Valid(data) {
			t.Skip()
		}

		var whole, pruned *prunedPod
		wholeErr := decode(data, &whole)
		prunedErr := decode(fields.prune(data), &pruned)
		if (wholeErr == nil) != (prunedErr == nil) || !reflect.DeepEqual(whole, pruned) {
			t.Errorf("%s became %s", data, fields.prune(data))
		}
	})
}
