// Generated from host/api/responses by `cargo xtask dashboard`. Do not edit.

/**
 * The explanation of a job's state.
 */
export type Advice = {
/**
 * The state and its reason.
 */
summary: string,
/**
 * Its requests, its place in the plan, and the limits of its queues.
 */
details: Array<string>,
/**
 * What the user can do.
 */
hints: Array<string>, };

/**
 * The response of `api/overview?nodes=NAMES`, which is null while the server is counting.
 */
export type Allocation = {
/**
 * The sums over all nodes.
 */
total: NodeAllocation,
/**
 * The selected nodes, by name.
 */
nodes: { [key in string]: NodeAllocation },
/**
 * Whether the user can list all pods. Otherwise there are no requests or limits.
 */
seesPods: boolean, };

/**
 * A limit on the usage of one resource in each period.
 */
export type Budget = {
/**
 * Such as `cpu` or `nvidia.com/gpu`.
 */
resource: string,
/**
 * In the [`unit`](crate::unit) of the resource.
 */
hours: number,
/**
 * When the budget is renewed.
 */
period: Period,
/**
 * Whether each user has this budget, instead of all together.
 */
perUser: boolean, };

/**
 * One capacity of a device.
 */
export type Capacity = {
/**
 * What the device has.
 */
total: string,
/**
 * What claims consume. `None` unless the device can be shared, and the user can list all claims.
 */
consumed: string | null, };

/**
 * A rejected node that comes close to fitting.
 */
export type CloseNode = { node: string, reasons: Array<string>, };

/**
 * A device that is published or allocated.
 */
export type Device = {
/**
 * The driver's name.
 */
driver: string,
/**
 * The pool's name.
 */
pool: string,
/**
 * Its name in the pool.
 */
name: string,
/**
 * `None` if several nodes can use it, or its ResourceSlice is missing or hidden.
 */
node: string | null,
/**
 * The DeviceClasses that select it.
 */
classes: Array<string>,
/**
 * Whether it can be allocated.
 */
state: DeviceState,
/**
 * Its capacities, by name.
 */
capacity: { [key in string]: Capacity },
/**
 * The visible claims that have it.
 */
holders: Array<Holder>,
/**
 * Each as `key=value:effect`.
 */
taints: Array<string>,
/**
 * `Healthy`, `Unhealthy` or `Unknown`. Nodes report it only in the status of a pod that uses the device.
 */
health: string | null,
/**
 * Why it is unavailable or unhealthy.
 */
notes: Array<string>, };

/**
 * The response of `api/devices`: one page of each table.
 */
export type DeviceInventory = {
/**
 * The number of devices in each state, regardless of the filter.
 */
states: { [key in DeviceState]?: number }, devices: Array<Device>, extendedResources: Array<ExtendedResource>,
/**
 * The number of rows on all pages of the longer table.
 */
rows: number, problems: Array<ProblemRow>,
/**
 * Includes the problems that are left out.
 */
problemCount: number,
/**
 * What the user may not list, such as `ResourceSlices`.
 */
hidden: Array<string>,
/**
 * How long the server took.
 */
milliseconds: number, };

/**
 * A problem with devices. Its texts start in lower case and have no full stop.
 */
export type DeviceProblem = {
/**
 * Identifies the problem for scripts.
 */
code: string,
/**
 * The pod, node or pool.
 */
subject: string,
/**
 * What was observed.
 */
cause: string,
/**
 * What to do.
 */
remedy: string, };

/**
 * Whether a device can be allocated.
 */
export type DeviceState = "Free" | "Shared" | "Allocated" | "Tainted" | "Unavailable" | "Missing" | "Unknown";

/**
 * Explains a pod's state to one user. It serializes to the output of `orlop why -o json`.
 */
export type Explanation = { namespace: string, pod: string, state: PodState, summary: string, details: Array<string>,
/**
 * What the user can do.
 */
hints: Array<string>,
/**
 * The pod's node, or the one that is reserved or nominated for it.
 */
node: string | null,
/**
 * The name of its QueuedJob, if it was submitted to a batch queue.
 */
queuedJob?: string | null, seesNodes: boolean, fit: Fit | null, waiting: Array<Wait>, placement: Placement | null,
/**
 * Only for an unfinished pod that requests devices.
 */
devices?: PodDevices | null, events: Array<RelatedEvent>, };

/**
 * One resource of one node.
 */
export type ExtendedResource = {
/**
 * For example `nvidia.com/gpu`.
 */
name: string,
/**
 * The node's name.
 */
node: string,
/**
 * The number of devices.
 */
capacity: number,
/**
 * The number of healthy devices.
 */
allocatable: number,
/**
 * `None` unless the user can list all pods.
 */
free: number | null,
/**
 * The visible pods that have some.
 */
holders: Array<Requester>, };

/**
 * Where a plugin can delay a binding.
 */
export type ExtensionPoint = "Permit" | "PreBind";

/**
 * How a pod fits the current nodes. See [`crate::scheduling::Diagnosis`] for the counts.
 */
export type Fit = { nodes: number, feasible: number, largeEnough: number | null, resolvable: number, reasons: Array<Reason>,
/**
 * Empty unless the user may list Nodes.
 */
closest: Array<CloseNode>, };

/**
 * A GPU model.
 */
export type GpuType = {
/**
 * The labels of the nodes whose GPUs are of this model.
 */
nodeSelector: { [key in string]: string },
/**
 * The extended resource of these GPUs. The default is [`GPU_RESOURCE`].
 */
resource?: string,
/**
 * The DeviceClass that selects these GPUs, instead of `resource`.
 */
deviceClass?: string, };

/**
 * A claim's use of a device.
 */
export type Holder = {
/**
 * The namespace of the claim and its pods.
 */
namespace: string,
/**
 * The claim's name.
 */
claim: string,
/**
 * The pods for which it is reserved.
 */
pods: Array<string>,
/**
 * What it consumes, or `None` if it has the whole device.
 */
share: { [key in string]: string } | null,
/**
 * Admin access does not keep other claims from the device.
 */
adminAccess: boolean, };

/**
 * A directory that all nodes share, with one subdirectory for each user.
 */
export type Homes = {
/**
 * Its absolute path, on the nodes and in containers.
 */
path: string, };

/**
 * An OpenID Connect issuer at which users can log in.
 */
export type Issuer = {
/**
 * `iss`
 */
url: string,
/**
 * `aud`
 */
clientId: string, };

/**
 * A QueuedJob. It deserializes from the API's object, and serializes to one flat object.
 */
export type Job = {
/**
 * Its namespace.
 */
namespace: string,
/**
 * Its name.
 */
name: string,
/**
 * `spec.hold`
 */
hold: boolean,
/**
 * Its BatchQueue.
 */
queue: string,
/**
 * Who is charged.
 */
user: string,
/**
 * What the user submitted.
 */
owner: Owner,
/**
 * See [`JobPhase`].
 */
phase: JobPhase,
/**
 * Why it waits or was stopped, as one word.
 */
reason?: string,
/**
 * The same, as a sentence.
 */
message?: string,
/**
 * The number of its pods that wait.
 */
waitingPods: number,
/**
 * The number of its pods that have a node.
 */
runningPods: number,
/**
 * The sum of the requests of all these pods.
 */
requests: { [key in string]: JsonValue },
/**
 * How long a group may run.
 */
timeLimit?: Span,
/**
 * Since when it has been in the queue.
 */
submitTime?: string,
/**
 * Its place among all waiting groups, from 1.
 */
position?: number,
/**
 * When it is expected to start.
 */
expectedStartTime?: string,
/**
 * Whether capacity is reserved for it.
 */
reserved?: boolean,
/**
 * The time by which the reserved capacity is free, if that is known.
 */
reservationTime?: string,
/**
 * When its oldest running group started.
 */
startTime?: string,
/**
 * The nodes on which it runs or has a reservation; at most 32.
 */
nodes?: Array<string>,
/**
 * How it ended, once it is finished.
 */
outcome?: JobOutcome,
/**
 * The exit code of the last container that failed, or 0 if the job succeeded.
 */
exitCode?: number,
/**
 * When it finished.
 */
endTime?: string,
/**
 * The number of its pods that have succeeded.
 */
succeededPods?: number,
/**
 * The number of its pods that have failed.
 */
failedPods?: number,
/**
 * What its pods that have ended were charged: by resource name, the hours of one [`unit`](crate::unit), as a number.
 */
hours?: { [key in string]: JsonValue }, };

/**
 * How a finished job ended.
 */
export type JobOutcome = "Succeeded" | "Failed" | "TimedOut" | "Cancelled";

/**
 * Where a job is in its life.
 */
export type JobPhase = "Waiting" | "Held" | "Blocked" | "Running" | "Terminating" | "Finished";

export type JsonValue = number | string | boolean | Array<JsonValue> | { [key in string]: JsonValue } | null;

/**
 * The response of `api/link`.
 */
export type Link = {
/**
 * The secret path that leads to the port.
 */
path: string,
/**
 * When it expires.
 */
until: number, };

/**
 * One row of the comparison.
 */
export type Metric = { section: string, name: string, unit: Unit,
/**
 * One for each variant; `None` if it has no such value.
 */
values: Array<number | null>,
/**
 * The values as the table shows them.
 */
texts: Array<string>, };

/**
 * The history of all series, as the API serves it.
 */
export type MetricsHistory = {
/**
 * The time of the first values, in seconds since the Unix epoch.
 */
start: number,
/**
 * Seconds between two values.
 */
step: number,
/**
 * All series.
 */
series: Array<Series>, };

/**
 * Amounts by resource name, in cores, bytes and units.
 */
export type NodeAllocation = { allocatable?: { [key in string]: number }, requests?: { [key in string]: number }, limits?: { [key in string]: number }, };

/**
 * A property of some nodes, such as a fast network.
 */
export type NodeFeature = {
/**
 * The labels of the nodes that have it.
 */
nodeSelector: { [key in string]: string }, };

/**
 * The filter and score results of a profile's plugins for some nodes.
 */
export type NodeVerdicts = {
/**
 * The number of nodes in the cluster.
 */
nodes: number,
/**
 * The number of nodes that fit.
 */
feasible: number,
/**
 * Whether the scheduler stopped looking after that many, because of `percentageOfNodesToScore`.
 */
sampled: boolean,
/**
 * In a replay, the number of nodes that match the query.
 */
matching: number | null, refusal: Refusal | null, plugins: Array<VerdictColumn>,
/**
 * The plugins that did not apply to the pod.
 */
silent: Array<string>, rows: Array<VerdictRow>, };

/**
 * The response of `api/overview`, by resource. A resource is null while it is being counted, and absent if the user
 * cannot list it.
 */
export type ObjectCounts = { [key in string]: StateCounts | null };

/**
 * An object in the pod's namespace.
 */
export type Owner = {
/**
 * Such as `batch/v1`.
 */
apiVersion: string,
/**
 * Such as `Job`.
 */
kind: string,
/**
 * Its name.
 */
name: string,
/**
 * Its UID.
 */
uid?: string, };

/**
 * A calendar period in UTC.
 */
export type Period = "Day" | "Week" | "Month" | "Quarter" | "Year";

/**
 * The recorded decision that chose a pod's node.
 */
export type Placement = { time: string, profile: string, nodes: number, feasible: number,
/**
 * The weighted sum of `scores`.
 */
score: number, runnerUp: RunnerUp | null, scores: Array<Score>, };

/**
 * A ResourceClaim of a pod.
 */
export type PodClaim = {
/**
 * The object's name.
 */
name: string,
/**
 * The DeviceClasses of its requests.
 */
classes: Array<string>,
/**
 * Whether it has its devices.
 */
allocated: boolean, };

/**
 * The response of `api/decisions`.
 */
export type PodDecisions = {
/**
 * The pod's UID.
 */
uid?: string | null,
/**
 * Whether the master that runs the scheduler has responded.
 */
schedules: boolean,
/**
 * Whether the user may list Nodes.
 */
seesNodes: boolean,
/**
 * Oldest first.
 */
recorded: Array<RecordedDecision>,
/**
 * The replay, if one was requested.
 */
now?: NodeVerdicts | null,
/**
 * Why the query to the scheduler failed.
 */
error?: string | null,
/**
 * Omitted only in a response to another master.
 */
why: Explanation, };

/**
 * The devices that a pod has or waits for.
 */
export type PodDevices = { claims: Array<PodClaim>, devices: Array<Device>,
/**
 * The number of devices that are left out.
 */
more: number,
/**
 * Those of the pod's node, or of the closest nodes.
 */
extendedResources: Array<ExtendedResource>, problem: DeviceProblem | null, hidden: Array<string>, };

/**
 * Identifies a pod.
 */
export type PodReference = { namespace: string, name: string, };

/**
 * A pod's state in one word.
 */
export type PodState = "Unknown" | "OtherScheduler" | "Gated" | "Queued" | "InBatchQueue" | "Unschedulable" | "Nominated" | "SchedulerError" | "Retrying" | "Waiting" | "Binding" | "NotRunning" | "NotReady" | "Running" | "Succeeded" | "Failed" | "Terminating";

/**
 * A problem of a pool, of a node, or of some pods of one namespace.
 */
export type ProblemRow = { problem: DeviceProblem,
/**
 * The first of the pods.
 */
pod?: PodReference | null,
/**
 * The number of pods.
 */
count?: number | null, };

/**
 * A BatchQueue. It deserializes from the API's object.
 */
export type Queue = {
/**
 * Its name.
 */
name: string,
/**
 * The number of queues above it in the hierarchy.
 */
depth: number,
/**
 * `Ready`, `Paused`, the reason why it is not ready, or `Pending` until the scheduler has checked it.
 */
state: string,
/**
 * Why it is not ready, or empty.
 */
problem: string,
/**
 * Its spec.
 */
spec: QueueSpec,
/**
 * Its status.
 */
status: QueueStatus, };

/**
 * The response of `api/queues`.
 */
export type QueuePlan = {
/**
 * The server's time.
 */
now: string,
/**
 * Each queue is followed by its descendants.
 */
queues: Array<Queue>,
/**
 * Includes the queues that are left out.
 */
queueCount: number,
/**
 * The number of jobs in each phase.
 */
phases: { [key in string]: number },
/**
 * One page of the jobs, in the order of the plan.
 */
jobs: Array<Job>,
/**
 * The number of jobs on earlier pages.
 */
offset: number,
/**
 * The number of jobs on all pages.
 */
total: number,
/**
 * The jobs that end or start next.
 */
timeline: Array<Job>, selected: SelectedJob | null, reservations: Array<UpcomingReservation>,
/**
 * The error, if the user may not list the jobs.
 */
forbidden: string | null, };

/**
 * The guarantee, limit, budgets and pause of a queue cover its descendants too.
 */
export type QueueSpec = {
/**
 * The name of another BatchQueue, or empty.
 */
parent: string,
/**
 * The namespaces that may submit to it; `*` stands for all.
 */
namespaces: Array<string>,
/**
 * Its share relative to its siblings. The default is 1.
 */
weight: number | null,
/**
 * What it can reclaim from other queues.
 */
guaranteed: { [key in string]: JsonValue },
/**
 * The most that it may use at a time.
 */
limit: { [key in string]: JsonValue },
/**
 * The most that each user may use at a time.
 */
userLimit?: { [key in string]: JsonValue },
/**
 * The time limit of a job that has none. The default is the parent's, and then the maximum.
 */
defaultTimeLimit: Span | null,
/**
 * The longest time limit. Those of its ancestors apply too.
 */
maxTimeLimit: Span | null,
/**
 * The most that it may use in a period.
 */
budgets: Array<Budget>,
/**
 * Whether no job may start.
 */
paused: boolean,
/**
 * How long a job may hold nodes before its containers start. The default is the parent's.
 */
startTimeout?: Span,
/**
 * How long a finished job is kept. The default is the parent's, and then [`DEFAULT_RETENTION`].
 */
retention?: Span,
/**
 * How long a job runs before another job can evict it. The default is the parent's.
 */
minRunTime?: Span,
/**
 * The PriorityClasses that jobs may name. The default is the parent's, and then none.
 */
priorityClasses?: Array<string>,
/**
 * The image of `orlop queue submit` and `orlop queue shell`. The default is the parent's.
 */
defaultImage?: string,
/**
 * Where `orlop queue add-user` finds home directories. The default is the parent's.
 */
homes?: Homes,
/**
 * The directories of the nodes that the jobs of its users have, at the same paths. The default is the parent's.
 */
fileSystems?: Array<string>,
/**
 * The GPU models that jobs can request, by name. It also has those of its ancestors.
 */
gpuTypes?: { [key in string]: GpuType },
/**
 * The node features that jobs can request, by name. It also has those of its ancestors.
 */
features?: { [key in string]: NodeFeature }, };

/**
 * The counts include the queue's descendants.
 */
export type QueueStatus = {
/**
 * The number of groups that wait. A job that is not a gang has a group for each pod.
 */
waiting: number,
/**
 * The number of groups that run.
 */
running: number,
/**
 * The requests of the running groups.
 */
allocated: { [key in string]: JsonValue },
/**
 * One `metav1.Condition` of the type `Ready`. If it is False, its reason is `Cycle`, `UnknownParent`, `Invalid` or
 * `PlannerFailed`.
 */
conditions: Array<JsonValue>, };

/**
 * A reason for rejecting the pod, and the number of nodes that count for it.
 */
export type Reason = { plugin: string, reason: string, nodes: number,
/**
 * `resource` in words.
 */
text: string | null, resource: Shortage | null, };

/**
 * One attempt to place a pod.
 */
export type RecordedDecision = {
/**
 * Distinguishes it from the decisions of other masters.
 */
id: string,
/**
 * RFC 3339 in UTC with milliseconds, so that it sorts as text.
 */
time: string, profile: string,
/**
 * The chosen node.
 */
node: string | null,
/**
 * Whether it led to the pod's binding. The master that responds to the user sets this.
 */
bound: boolean,
/**
 * The number of consecutive attempts that found no node, including this one.
 */
attempts: number,
/**
 * Why the attempt failed.
 */
message: string | null, verdicts: NodeVerdicts, };

/**
 * A plugin's rejection of a pod for all nodes.
 */
export type Refusal = { plugin: string | null, reason: string, };

/**
 * An Event of the pod, or of one of its PersistentVolumeClaims.
 */
export type RelatedEvent = {
/**
 * `KIND/NAME`
 */
object: string, reason: string, message: string, count: number,
/**
 * When it last occurred.
 */
time: string, };

/**
 * The response of `api/replay`.
 */
export type ReplayResult = {
/**
 * Whether the revision responds to every call as recorded.
 */
same: boolean,
/**
 * The output of `orlop plugin replay`.
 */
report: string, };

/**
 * A placed pod's request for an extended resource.
 */
export type Requester = {
/**
 * The pod's namespace.
 */
namespace: string,
/**
 * The pod's name.
 */
pod: string,
/**
 * The number of devices.
 */
count: number, };

/**
 * The best of the other feasible nodes.
 */
export type RunnerUp = {
/**
 * Set if the user may list Nodes.
 */
node: string | null, score: number, };

/**
 * One plugin's scores for the chosen node and the runner-up.
 */
export type Score = { plugin: string, weight: number, score: number,
/**
 * Set if the user may list Nodes.
 */
runnerUp: number | null, };

/**
 * An object that matches.
 */
export type SearchMatch = { group: string, resource: string, kind: string, namespace: string, name: string, };

/**
 * The response of `api/search`.
 */
export type SearchResults = {
/**
 * The best matches first.
 */
items: Array<SearchMatch>,
/**
 * Includes the matches that are left out.
 */
total: number, };

/**
 * The job that the query names.
 */
export type SelectedJob = { job: Job, advice: Advice, };

/**
 * The values of one metric over time.
 */
export type Series = {
/**
 * The identifier of the series.
 */
name: string,
/**
 * The display name.
 */
title: string,
/**
 * `count`, `per_second`, `seconds`, `bytes` or `cores`
 */
unit: string,
/**
 * The values, oldest first. `None` marks a gap.
 */
values: Array<number | null>, };

/**
 * The response of `redeem`.
 */
export type Session = {
/**
 * A bearer token.
 */
token: string,
/**
 * When it expires.
 */
until: number, };

/**
 * A resource of which a node has too little. CPU is in millicores, and memory in bytes.
 */
export type Shortage = {
/**
 * The resource's name.
 */
name: string,
/**
 * What the pod requests.
 */
requested: number,
/**
 * What neither placed pods nor nominated pods of equal or higher priority request.
 */
free: number,
/**
 * What the empty node offers.
 */
allocatable: number, };

/**
 * The response of `api/simulate`, and the output of `orlop simulate -o json`. `Run` has the simulator's measurements
 * for one seed, which `metrics` summarizes.
 */
export type SimulationReport<Run> = {
/**
 * The workload and the runs in one sentence.
 */
summary: string, metrics: Array<Metric>,
/**
 * The notes of the input and of all variants, and why jobs never started.
 */
remarks: Array<string>, input: string,
/**
 * The size of the workload with the first seed.
 */
jobs: number, pods: number, nodes: number, notes: Array<string>, variants: Array<VariantRuns<Run>>, };

/**
 * A duration in Go's syntax that can start with days, such as `30d`, `1d12h` or `90s`. In milliseconds.
 */
export type Span = string;

/**
 * The objects of one resource.
 */
export type StateCounts = {
/**
 * The number of objects in each state.
 */
states: { [key in string]: number },
/**
 * The number of unhealthy objects.
 */
troubled: number,
/**
 * The first of them.
 */
troubles: Array<UnhealthyObject>, };

/**
 * An object and its problem.
 */
export type UnhealthyObject = { namespace: string, name: string, why: string, };

/**
 * The unit of a metric's values.
 */
export type Unit = "count" | "number" | "seconds" | "share";

/**
 * An AdvanceReservation, with its windows that have not ended.
 */
export type UpcomingReservation = { name: string,
/**
 * Whether no queue or namespace may use it.
 */
isMaintenance: boolean, windows: Array<Window>, };

/**
 * The response of `api/user`.
 */
export type User = { name: string, groups: Array<string>, };

/**
 * The results of one variant, one run for each seed.
 */
export type VariantRuns<Run> = { name: string, notes: Array<string>, runs: Array<Run>, };

/**
 * One plugin's result for one node.
 */
export type Verdict = {
/**
 * Set if the plugin filters.
 */
passes: boolean | null,
/**
 * Set if the plugin scores and the node fits.
 */
score: number | null,
/**
 * In a replay, why the plugin rejects the node.
 */
reason: string | null, };

/**
 * A plugin that took part in a decision.
 */
export type VerdictColumn = { name: string | null,
/**
 * The number of nodes that it rejects, if it filters.
 */
rejects: number | null,
/**
 * 0 if it does not score.
 */
weight: number, };

/**
 * The results for one node.
 */
export type VerdictRow = { node: string,
/**
 * The weighted sum of the scores, if the node fits.
 */
total: number | null,
/**
 * One for each column.
 */
cells: Array<Verdict>, };

/**
 * A plugin that delays a binding.
 */
export type Wait = {
/**
 * The plugin's name.
 */
plugin: string,
/**
 * Where the pod waits.
 */
extensionPoint: ExtensionPoint,
/**
 * The plugin's message, which may be empty.
 */
message: string,
/**
 * How long the pod has waited.
 */
waitedSeconds: number,
/**
 * The time until the timeout, or `None` while the plugin's writes are in progress.
 */
remainingSeconds: number | null, };

/**
 * A period of time.
 */
export type Window = {
/**
 * When it begins.
 */
start: string,
/**
 * When it ends.
 */
end: string, };
