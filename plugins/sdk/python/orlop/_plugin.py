"""The declarations of a plugin, from which its manifest is generated."""

import inspect
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any, ClassVar, Generic, Literal, TypeVar, Unpack, get_args, overload

from ._access import Access, Uses
from ._admission import Admission, Admit, Operation, Rule
from ._config import codec
from ._controller import Controller, Finalize, Reconcile, Tick, Timer
from ._errors import NOT_ASYNC, caller
from ._generators import check_generator
from ._https import Endpoint
from ._metrics import Counter, Gauge
from ._objects import Json, Resource, Selector, compact, format_selector
from ._scheduler import Filter, Inputs, Scheduler, Score, When
from ._settings import PolicySettings, add_default, declare

Config = TypeVar("Config")
_Handler = TypeVar("_Handler", bound=Callable[..., object])
_Kind = TypeVar("_Kind", Controller, Admission, Scheduler)
_Normalize = Literal["default", "reverse"] | None


class Plugin(Generic[Config]):
    """A controller, an admission plugin or a scheduler plugin, depending on its handlers.

    A program creates exactly one. `config` is a dataclass, and `deadline` is the CPU time of one call in seconds.
    The further settings are for admission plugins.
    """

    _created: ClassVar[list["Plugin[Any]"] | None] = None
    """Collects the instances while a program is loaded."""
    _config: Config

    @overload
    def __init__(
        self: "Plugin[None]",
        *,
        name: str = "",
        version: str = "",
        description: str = "",
        memory_mib: int = 0,
        deadline: float = 0,
        **settings: Unpack[PolicySettings],
    ) -> None: ...

    @overload
    def __init__(
        self,
        *,
        config: type[Config],
        name: str = "",
        version: str = "",
        description: str = "",
        memory_mib: int = 0,
        deadline: float = 0,
        **settings: Unpack[PolicySettings],
    ) -> None: ...

    def __init__(
        self,
        *,
        config: Any = None,
        name: str = "",
        version: str = "",
        description: str = "",
        memory_mib: int = 0,
        deadline: float = 0,
        **settings: Unpack[PolicySettings],
    ) -> None:
        self._codec = codec(config) if config else None
        self._policy = declare(settings)
        if setting := settings.get("exempt_namespaces_from"):
            add_default(self._codec.schema if self._codec else {}, config, setting)

        self._about = {"name": name, "version": version, "description": description}
        self._memory_mib = memory_mib
        self._deadline = deadline
        self._access = Access()
        self._metrics: list[Json] = []
        self._kind: Controller | Admission | Scheduler | None = None
        self._place = caller()
        if Plugin._created is not None:
            Plugin._created.append(self)

    @property
    def config(self) -> Config:
        """The operator's configuration."""
        if not hasattr(self, "_config"):
            raise RuntimeError("plugin.config requires Plugin(config=...), and is only available inside a handler")
        return self._config

    def endpoint(self, name: str) -> Endpoint:
        """Declares an HTTPS endpoint. The operator supplies its URL and credentials."""
        self._access.endpoints.add(name)
        return Endpoint(name)

    def counter(self, name: str, help: str, *, labels: Sequence[str] = ()) -> Counter:
        self._metrics.append({"name": name, "type": "counter", "help": help, "labels": labels})
        return Counter(name, labels)

    def gauge(self, name: str, help: str, *, labels: Sequence[str] = ()) -> Gauge:
        self._metrics.append({"name": name, "type": "gauge", "help": help, "labels": labels})
        return Gauge(name, labels)

    def reconcile(
        self,
        *resources: Resource,
        labels: Selector = "",
        owns: Sequence[Resource] = (),
        status: bool = False,
        **uses: Unpack[Uses],
    ) -> Callable[[Reconcile], Reconcile]:
        """Calls `handler(obj, ctx)` when an object, a child, or anything that the handler has read changes.

        The handler returns all children that should exist, or None to leave them as they are.
        """
        _check_resources(resources)
        self._access.mention("reconcile", *resources)
        self._access.declare(owns=owns, **uses)

        def register(handler: Reconcile) -> None:
            check_generator(handler)
            for resource in resources:
                primary = self._as(Controller).primary(resource)
                if primary.reconcile:
                    raise ValueError(f"{resource.kind} already has a reconcile handler")
                primary.reconcile = handler
                primary.selector = format_selector(labels)
                primary.status = status
                if status:
                    self._access.permit(resource.sub("status"), "patch")

        return _decorator(register, "obj", "ctx")

    def finalize(self, resource: Resource, finalizer: str, **uses: Unpack[Uses]) -> Callable[[Finalize], Finalize]:
        """Calls `handler(obj, ctx)` before an object is deleted, until it neither raises nor requeues.

        `finalizer` is a name that no other controller uses, such as `example.org/dns-record`.
        """
        if not finalizer or not isinstance(finalizer, str):
            raise TypeError("the second argument must name the finalizer")
        self._access.mention("finalize", resource)
        self._access.declare(**uses)
        self._access.permit(resource, "patch")

        def register(handler: Finalize) -> None:
            primary = self._as(Controller).primary(resource)
            if primary.finalize:
                raise ValueError(f"{resource.kind} already has a finalize handler")
            primary.finalize = handler
            primary.finalizer = finalizer

        return _decorator(register, "obj", "ctx")

    def timer(self, interval: float | timedelta, **uses: Unpack[Uses]) -> Callable[[Tick], Tick]:
        """Calls `handler(ctx)` at the start, and then every `interval` seconds."""
        if (interval.total_seconds() if isinstance(interval, timedelta) else interval) <= 0:
            raise ValueError("a timer's interval must be positive")
        self._access.declare(**uses)

        def register(handler: Tick) -> None:
            timers = self._as(Controller).timers
            if handler.__name__ in timers:
                raise ValueError(f"a timer named {handler.__name__} already exists")
            timers[handler.__name__] = Timer(interval, handler)

        return _decorator(register, "ctx")

    def validate(
        self,
        *resources: Resource,
        operations: Sequence[Operation] = ("CREATE", "UPDATE"),
        reads: Sequence[Resource] = (),
        images: bool = False,
    ) -> Callable[[Admit], Admit]:
        """Calls `handler(obj, ctx)` before an object is stored. For DELETE, `obj` is the stored object."""
        self._access.declare(reads=reads, images=images)
        return self._admit("validate", resources, operations)

    def mutate(
        self,
        *resources: Resource,
        operations: Sequence[Operation] = ("CREATE", "UPDATE"),
        reads: Sequence[Resource] = (),
        images: bool = False,
    ) -> Callable[[Admit], Admit]:
        """Calls `handler(obj, ctx)` before validation. The handler changes `obj` in place."""
        self._access.declare(reads=reads, images=images)
        return self._admit("mutate", resources, operations)

    @overload
    def filter(self, handler: Filter, /) -> Filter: ...

    @overload
    def filter(self, /, *, when: When = None, **inputs: Unpack[Inputs]) -> Callable[[Filter], Filter]: ...

    def filter(self, handler: Filter | None = None, /, *, when: When = None, **inputs: Unpack[Inputs]) -> Any:
        """Calls `handler(pod, node, ctx)` for the pods that `when` selects. It returns a reason to reject the node."""
        _check_synchronous(when)
        scheduler = self._as(Scheduler)
        scheduler.declare(**inputs)

        def register(handler: Filter) -> None:
            scheduler.filters.append((handler, when))

        decorate = _decorator(register, "pod", "node", "ctx")
        return decorate(handler) if handler else decorate

    @overload
    def score(self, handler: Score, /) -> Score: ...

    @overload
    def score(
        self, /, *, when: When = None, normalize: _Normalize = None, **inputs: Unpack[Inputs]
    ) -> Callable[[Score], Score]: ...

    def score(
        self,
        handler: Score | None = None,
        /,
        *,
        when: When = None,
        normalize: _Normalize = None,
        **inputs: Unpack[Inputs],
    ) -> Any:
        """Calls `handler(pod, node, ctx)` for the pods that `when` selects. It returns 0 to 100, where 100 is best.

        With `normalize`, it returns any non-negative number, and the host scales it. `reverse` prefers the lowest.
        """
        _check_synchronous(when)
        scheduler = self._as(Scheduler)
        scheduler.declare(**inputs)

        def register(handler: Score) -> None:
            if scheduler.scorer:
                raise ValueError("the plugin already has a score handler")
            scheduler.scorer = handler
            scheduler.score_when = when
            scheduler.normalize = normalize

        decorate = _decorator(register, "pod", "node", "ctx")
        return decorate(handler) if handler else decorate

    def _admit(
        self, phase: str, resources: Sequence[Resource], operations: Sequence[Operation]
    ) -> Callable[[Admit], Admit]:
        _check_resources(resources)
        if not operations or not set(operations) <= set(get_args(Operation)):
            raise ValueError("`operations` must be a list of CREATE, UPDATE, DELETE or CONNECT")
        self._access.mention(phase, *resources)

        def register(handler: Admit) -> None:
            self._as(Admission).rules.append(Rule(phase, resources, operations, handler))

        return _decorator(register, "obj", "ctx")

    def _as(self, kind: type[_Kind]) -> _Kind:
        self._kind = self._kind or kind(self._access)
        if not isinstance(self._kind, kind):
            raise TypeError("controller, admission and scheduling handlers must be in separate plugins")
        return self._kind

    def _configure(self, config: Json) -> None:
        if self._codec:
            self._config = self._codec.load(config)

    def _manifest(self) -> Json:
        if self._kind is None:
            raise ValueError(f"the plugin has no handlers{self._place}")
        self._access.check()

        is_controller = isinstance(self._kind, Controller)
        memory_mib = self._memory_mib or (256 if is_controller else 128)
        deadline = self._deadline or (10 if is_controller else 1)
        general = {
            "manifestVersion": 1,
            **self._about,
            "limits": {"memoryBytes": memory_mib << 20, "deadlineMilliseconds": round(deadline * 1000)},
            "configSchema": self._codec and self._codec.schema,
            "kinds": self._access.kinds(),
            "permissions": self._access.permissions(),
            "metrics": self._metrics,
        }
        manifest = compact(general) | self._kind.manifest()

        if self._policy:
            if not isinstance(self._kind, Admission):
                raise TypeError(f"only a plugin with admission handlers has a mode and a scope{self._place}")
            manifest["admission"]["policy"] = self._policy
        return manifest


def _check_resources(resources: Sequence[object]) -> None:
    if not resources or not all(isinstance(resource, Resource) for resource in resources):
        raise TypeError("expected one or more resources as separate arguments, such as kinds.Pod")


def _check_synchronous(function: object) -> None:
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(NOT_ASYNC)


def _decorator(register: Callable[[_Handler], None], *parameters: str) -> Callable[[_Handler], _Handler]:
    def decorate(handler: _Handler) -> _Handler:
        _check_synchronous(handler)
        try:
            inspect.signature(handler).bind(*parameters)
        except TypeError:
            raise TypeError(f"{handler.__name__} must take the parameters ({', '.join(parameters)})") from None

        register(handler)
        return handler

    return decorate
