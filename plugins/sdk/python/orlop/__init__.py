"""Write Orlop controllers, admission policies and scheduling rules in Python."""

from . import kinds
from ._admission import AdmissionContext, User
from ._controller import Context
from ._errors import APIError, Error, QueryError
from ._https import Endpoint, HTTPError, Response
from ._metrics import Counter, Gauge
from ._nodes import Node, Taint
from ._objects import Object, Resource, containers, decode_data, encode_data, pod_spec
from ._plugin import Plugin
from ._pods import Pod
from ._queries import Image
from ._values import format_time, parse_duration, parse_quantity, parse_time
from ._watches import SchedulerContext

__all__ = [
    "APIError",
    "AdmissionContext",
    "Context",
    "Counter",
    "Endpoint",
    "Error",
    "Gauge",
    "HTTPError",
    "Image",
    "Node",
    "Object",
    "Plugin",
    "Pod",
    "QueryError",
    "Resource",
    "Response",
    "SchedulerContext",
    "Taint",
    "User",
    "containers",
    "decode_data",
    "encode_data",
    "format_time",
    "kinds",
    "parse_duration",
    "parse_quantity",
    "parse_time",
    "pod_spec",
]
