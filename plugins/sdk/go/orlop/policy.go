package orlop

// Policy has the settings of an admission plugin that the host applies. Set it in [Info]. A field of the Plugin object
// replaces each one.
type Policy struct {
	Mode               Mode               `json:"mode,omitempty"`
	Workloads          Workloads          `json:"workloads,omitempty"`
	ExistingViolations ExistingViolations `json:"existingViolations,omitempty"`
	FailurePolicy      FailurePolicy      `json:"failurePolicy,omitempty"`
	// Namespaces are the only ones to check. A name can contain *.
	Namespaces []string `json:"namespaces,omitempty"`
	// ExemptNamespaces are not checked. A name can contain *.
	ExemptNamespaces []string `json:"exemptNamespaces,omitempty"`
	// NamespaceSelector selects the namespaces to check by their labels, such as "env=prod".
	NamespaceSelector string `json:"namespaceSelector,omitempty"`
	// ObjectSelector selects the objects to check by their labels.
	ObjectSelector string `json:"objectSelector,omitempty"`
}

// Mode is the effect of a denial.
type Mode string

// The default is ModeDeny. ModeWarn turns denials into warnings.
const (
	ModeDeny Mode = "Deny"
	ModeWarn Mode = "Warn"
)

// Workloads is what happens if a check of pods rejects the template of a workload.
type Workloads string

// The default is WorkloadsWarn.
const (
	WorkloadsWarn   Workloads = "Warn"
	WorkloadsDeny   Workloads = "Deny"
	WorkloadsIgnore Workloads = "Ignore"
)

// ExistingViolations is what happens to an update that adds no violation.
type ExistingViolations string

// The default is ExistingViolationsDeny.
const (
	ExistingViolationsDeny  ExistingViolations = "Deny"
	ExistingViolationsAllow ExistingViolations = "Allow"
)

// FailurePolicy is what happens to a request if the plugin fails.
type FailurePolicy string

// The default is FailurePolicyFail, or FailurePolicyIgnore with [ModeWarn].
const (
	FailurePolicyFail   FailurePolicy = "Fail"
	FailurePolicyIgnore FailurePolicy = "Ignore"
)

func (p Policy) isDeclared() bool { return string(mustEncode(p)) != "{}" }
