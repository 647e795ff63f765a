//go:build orlop_traced_nodes

package orlop

// `orlop plugin build` sets the tag after it has checked the project's source.
func init() { tracesNodes = true }
