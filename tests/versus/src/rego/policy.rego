package podrules

import rego.v1

violation contains {"msg": msg} if {
	missing := {label | some label in input.parameters.labels} - object.keys(input.review.object.metadata.labels)
	count(missing) > 0
	msg := sprintf("the labels %v are missing", [missing])
}

violation contains {"msg": msg} if {
	some container in input.review.object.spec.containers
	not strings.any_prefix_match(container.image, input.parameters.registries)
	msg := sprintf("%v uses %v from an unknown registry", [container.name, container.image])
}

violation contains {"msg": msg} if {
	some container in input.review.object.spec.containers
	not regex.match(`:[0-9][0-9.]*$`, container.image)
	msg := sprintf("%v uses an image without a version", [container.name])
}

violation contains {"msg": msg} if {
	some container in input.review.object.spec.containers
	container.securityContext.privileged
	msg := sprintf("%v is privileged", [container.name])
}
