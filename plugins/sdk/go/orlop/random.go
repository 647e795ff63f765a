//go:build orlop_random

package orlop

// `orlop plugin build` sets the tag if the project's source draws random numbers, which the SDK cannot intercept.
func init() { drawsRandomNumbers = true }
