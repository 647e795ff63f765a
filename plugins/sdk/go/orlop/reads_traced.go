//go:build orlop_traced

package orlop

// `orlop plugin build` sets the tag after it has checked the project's source.
func init() { tracesPods = true }
