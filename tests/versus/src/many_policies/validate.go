// Reads one label and the images.
package main

import (
	"strings"

	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

type Pod struct {
	orlop.Header
	Spec struct {
		Containers []struct {
			Image string `json:"image"`
		} `json:"containers"`
	} `json:"spec"`
}

func init() {
	orlop.Validate(check, kinds.Pod).Operations(orlop.Create)
}

func main() {}

func check(ctx *orlop.AdmissionContext, pod *Pod) error {
	_, isBanned := pod.Labels["banned-NUMBER"]
	for _, container := range pod.Spec.Containers {
		isBanned = isBanned || strings.HasPrefix(container.Image, "banned-NUMBER/")
	}
	if isBanned {
		ctx.Deny("banned-NUMBER is not allowed")
	}
	return nil
}
