package orlop

// The conformance suite tests the handlers in the sandbox. These tests cover what is specific to Go.

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

var pods = BuiltIn("v1", "Pod", "pods", Namespaced)

func restoreDeclarations(t *testing.T) {
	saved := plugin
	t.Cleanup(func() {
		plugin = saved
		admission = admissionHandlers{}
	})
}

func TestHiddenFieldsStayWithTheirItems(t *testing.T) {
	data, err := os.ReadFile("testdata/merge.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range mustDecode[[]Object](data) {
		merged, err := merge(c["original"], c["before"], c["after"], "")
		if !reflect.DeepEqual(merged, c["merged"]) || (err == nil) != (merged != nil) {
			t.Errorf("%s: got %v, %v", c["title"], merged, err)
		}
	}
}

func TestMutationPatchesOnlyWhatChanged(t *testing.T) {
	restoreDeclarations(t)
	type pod struct {
		Header
		Spec struct {
			Priority int    `json:"priority"`
			NodeName string `json:"nodeName"`
		} `json:"spec"`
	}
	Mutate(func(_ *AdmissionContext, p *pod) error {
		p.SetLabel("a/b", "c")
		p.Spec.Priority = 0
		return nil
	}, pods)

	object := `{"metadata": {"labels": {}, "finalizers": ["x"]}, "spec": {"priority": 1, "hostPID": true}}`
	request := admissionRequest{operation: Create, resource: "pods", object: []byte(object), attributes: []byte("{}")}
	want := `[{"op":"add","path":"/metadata/labels/a~1b","value":"c"},{"op":"replace","path":"/spec/priority","value":0}]`
	if got := admission.decide("mutate", &request); string(got.value) != want {
		t.Errorf("got %s", got.value)
	}
}

func TestTypesThatWouldLoseAMutationAreRejected(t *testing.T) {
	restoreDeclarations(t)
	type pod struct {
		Spec struct{ NodeName string } `json:"spec,omitzero"`
	}
	Mutate(func(*AdmissionContext, pod) error { return nil }, pods)

	_, err := generateManifest()
	for _, want := range []string{"or a pointer", "remove omitzero", "needs a json tag"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q is not in %v", want, err)
		}
	}
}

type settings struct {
	Weights map[string]int `json:"weights"`
	Period  Duration       `json:"period"`
	Limit   int            `json:"limit"`
}

func (s settings) Validate() error {
	if s.Limit < 0 {
		return errors.New("limit is negative")
	}
	return nil
}

func TestSettingsReplaceTheirDefaults(t *testing.T) {
	restoreDeclarations(t)
	config := Config(settings{Weights: map[string]int{"a": 1}, Limit: 3})

	err := configure([]byte(`{"weights": {"b": 2}, "period": "1d1.5m"}`))
	want := settings{map[string]int{"b": 2}, Duration{24*time.Hour + 90*time.Second}, 3}
	if err != nil || !reflect.DeepEqual(*config, want) {
		t.Errorf("got %v, %v", config, err)
	}

	for _, text := range []string{`{"limt": 1}`, `{"period": "1"}`, `{"period": "99999w"}`, `{"limit": -1}`} {
		if configure([]byte(text)) == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestQuantities(t *testing.T) {
	for text, want := range map[string]float64{"700m": 0.7, "1.5Gi": 3 << 29, "1E": 1e18, "1E3": 1000, "-2": -2} {
		if got, err := ParseQuantity(text); got != want || err != nil {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "Gi", "NaN", "Inf", "0x1p2", "1K", "1e3Mi"} {
		if _, err := ParseQuantity(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestAPolicyDeclaresItsSettings(t *testing.T) {
	restoreDeclarations(t)
	Validate(func(*AdmissionContext, Object) error { return nil }, pods)
	if manifest, err := generateManifest(); err != nil || strings.Contains(string(manifest), "policy") {
		t.Errorf("without settings: got %s, %v", manifest, err)
	}

	Describe(Info{Policy: Policy{Mode: ModeWarn, ExemptNamespaces: []string{"kube-*"}}})
	want := `"policy":{"mode":"Warn","exemptNamespaces":["kube-*"]}`
	if manifest, err := generateManifest(); err != nil || !strings.Contains(string(manifest), want) {
		t.Errorf("got %s, %v", manifest, err)
	}
}

type otherHandlers struct{}

func (otherHandlers) describe(*manifest) {}

func TestOnlyAnAdmissionPluginHasPolicySettings(t *testing.T) {
	restoreDeclarations(t)
	setKind(otherHandlers{})
	Describe(Info{Policy: Policy{Workloads: WorkloadsDeny}})

	if _, err := generateManifest(); err == nil || !strings.Contains(err.Error(), "Info.Policy") {
		t.Errorf("got %v", err)
	}
}

func TestADenialListsItsViolationsOnlyIfTheHandlerFinished(t *testing.T) {
	restoreDeclarations(t)
	var failure error
	Validate(func(ctx *AdmissionContext, _ Object) error {
		ctx.Deny("a")
		ctx.Deny("b")
		return failure
	}, pods)
	request := &admissionRequest{operation: Create, resource: "pods", object: []byte("{}"), attributes: []byte("{}")}

	want := `"causes":[{"message":"a","reason":"Violation"},{"message":"b","reason":"Violation"}]`
	if status := string(admission.decide("validate", request).value); !strings.Contains(status, want) {
		t.Errorf("got %s", status)
	}

	failure = errors.New("failed")
	if status := string(admission.decide("validate", request).value); strings.Contains(status, "causes") {
		t.Errorf("after an error: got %s", status)
	}
}
