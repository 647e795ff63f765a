// Reads one label and the images.
package main

import (
	"strings"

	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

type Settings struct {
	Banned string `json:"banned"`
}

type Pod struct {
	orlop.Header
	Spec struct {
		Containers []struct {
			Image string `json:"image"`
		} `json:"containers"`
	} `json:"spec"`
}

var config = orlop.Config(Settings{Banned: "banned"})

func init() {
	orlop.Validate(check, kinds.Pod).Operations(orlop.Create)
}

func main() {}

func check(ctx *orlop.AdmissionContext, pod *Pod) error {
	_, isBanned := pod.Labels[config.Banned]
	for _, container := range pod.Spec.Containers {
		isBanned = isBanned || strings.HasPrefix(container.Image, config.Banned+"/")
	}
	if isBanned {
		ctx.Deny("%s is not allowed", config.Banned)
	}
	return nil
}
