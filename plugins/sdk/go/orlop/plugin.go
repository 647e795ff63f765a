// Package orlop is the Go SDK for Orlop's controllers, admission plugins and scheduling rules.
//
// A plugin is a main package that declares its handlers in an init function. `orlop plugin build` generates the
// manifest from these declarations.
//
//	func init() {
//		orlop.Reconcile(greet, kinds.Service).Owns(kinds.ConfigMap)
//	}
//
// Start with [Reconcile], [Validate], [Mutate], [Filter] or [Score].
//
// # Rounds
//
// A plugin never waits. A read or a request that has no answer yet unwinds the handler with a panic, which the SDK
// recovers. The host then runs the handler again from its start. Therefore:
//
//   - Make reads and requests only on the handler's own goroutine.
//   - Make the same requests in every round. time.Now and crypto/rand repeat their values; math/rand and the order
//     of a map do not.
//   - Write logs with the packages log or log/slog, whose output admission keeps only in the final round.
package orlop

import (
	"cmp"
	"errors"
	"fmt"
	"time"
	_ "time/tzdata" // The sandbox has no files.
)

// Info has the optional fields of the manifest.
type Info struct {
	// Name defaults to the project's name.
	Name        string
	Version     string
	Description string
	// MemoryMiB defaults to 256 for a controller, and otherwise to 128.
	MemoryMiB int64
	// Deadline is the CPU time of one call. It defaults to 10 s for a controller, and otherwise to 1 s.
	Deadline time.Duration
	// Policy is only for an admission plugin.
	Policy Policy
}

// Describe sets the optional fields of the manifest.
func Describe(info Info) { plugin.info = info }

type manifest struct {
	ManifestVersion int            `json:"manifestVersion"`
	Name            string         `json:"name,omitempty"`
	Version         string         `json:"version,omitempty"`
	Description     string         `json:"description,omitempty"`
	Kind            string         `json:"kind"`
	World           string         `json:"world"`
	Limits          Object         `json:"limits"`
	ConfigSchema    *schema        `json:"configSchema,omitempty"`
	Kinds           []declaredKind `json:"kinds,omitempty"`
	Permissions     []permission   `json:"permissions,omitempty"`
	Metrics         []metric       `json:"metrics,omitempty"`
	Queries         any            `json:"queries,omitempty"`
	Controller      any            `json:"controller,omitempty"`
	Admission       any            `json:"admission,omitempty"`
	Scheduler       any            `json:"scheduler,omitempty"`
}

// handlers is implemented by each kind of plugin.
type handlers interface {
	// describe sets the fields that depend on the kind.
	describe(*manifest)
}

var plugin struct {
	access
	info     Info
	config   any
	metrics  []metric
	handlers handlers
	// Declarations cannot return errors, so the build reports them.
	errors []error
}

func invalid(format string, args ...any) {
	plugin.errors = append(plugin.errors, fmt.Errorf(format, args...))
}

func setKind(kind handlers) {
	if plugin.handlers != nil && plugin.handlers != kind {
		invalid("controller, admission and scheduling handlers must be in separate plugins")
	}
	plugin.handlers = kind
}

func generateManifest() ([]byte, error) {
	if plugin.handlers == nil {
		return nil, errors.New("the plugin has no handlers: declare them in func init, because main does not run")
	}

	plugin.permitDelegations()
	m := manifest{
		ManifestVersion: 1,
		Name:            plugin.info.Name,
		Version:         plugin.info.Version,
		Description:     plugin.info.Description,
		ConfigSchema:    configSchema(),
		Kinds:           plugin.kinds(),
		Permissions:     plugin.permissions,
		Metrics:         plugin.metrics,
	}
	plugin.handlers.describe(&m)
	if m.Admission == nil && plugin.info.Policy.isDeclared() {
		invalid("Info.Policy is only for a plugin with Validate or Mutate handlers")
	}

	deadline := time.Second
	memoryMiB := int64(128)
	if m.Controller != nil {
		deadline = 10 * time.Second
		memoryMiB = 256
	}
	m.Limits = Object{
		"memoryBytes":          cmp.Or(plugin.info.MemoryMiB, memoryMiB) << 20,
		"deadlineMilliseconds": cmp.Or(plugin.info.Deadline, deadline).Milliseconds(),
	}
	return mustEncode(m), errors.Join(errors.Join(plugin.errors...), plugin.checkMentions())
}
