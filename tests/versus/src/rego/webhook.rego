package system

import rego.v1

main := {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response} if {
	violations := data.podrules.violation with input as {"review": input.request, "parameters": data.parameters}
	messages := [sprintf("[pods] %v", [violation.msg]) | some violation in violations]
	response := {
		"uid": input.request.uid,
		"allowed": count(messages) == 0,
		"status": {"code": 403, "message": concat("\n", messages)},
	}
}
