# METADATA
# custom:
#   operations: [CREATE]
#   matchers:
#     kinds:
#     - {apiGroups: [""], kinds: [Pod]}
package policyNUMBER

violation contains {"msg": "banned-NUMBER is not allowed"} if {
	input.review.object.metadata.labels["banned-NUMBER"]
}

violation contains {"msg": "banned-NUMBER is not allowed"} if {
	some container in input.review.object.spec.containers
	startswith(container.image, "banned-NUMBER/")
}
