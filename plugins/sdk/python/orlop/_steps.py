"""One run of a controller's handler, whose steps the host performs at once."""

import base64
import json
from collections.abc import Callable
from typing import Any

from ._errors import APIError, QueryError
from ._objects import Json, Object, Resource, encode_base64
from ._rounds import Round, Unwind, seed_random
from ._values import to_json


class Run(Round):
    def __init__(self, steps: Any) -> None:
        """`steps` is the module that is generated from `orlop:handler/steps`."""
        super().__init__(list)
        seed_random()
        self._steps = steps

    def ask(self, query: Json) -> Any:
        steps = self._steps
        if get := query.get("get"):
            target = steps.Target(get["apiVersion"], get["resource"], get["namespace"], get["name"])
            found = self._perform(steps.get_object, target)
            return None if found is None else json.loads(found)

        if listed := query.get("list"):
            index = listed["index"] and steps.IndexKey(**listed["index"])
            fields = [listed[name] for name in ("apiVersion", "resource", "namespace", "labelSelector")]
            return [json.loads(found) for found in self._perform(steps.list_objects, steps.Selection(*fields, index))]

        if image := query.get("image"):
            found = self._perform(steps.look_up_image, image["reference"], image["publicKeys"])
            return {"digest": found.digest, "verified": found.verified}

        https = query["https"]
        headers = [steps.Header(*header) for header in https["headers"].items()]
        body = base64.b64decode(https["body"])
        request = steps.Request(https["endpoint"], https["method"], https["url"], headers, body)
        response = self._perform(steps.send_request, request)
        received = {header.name: header.value for header in response.headers}
        return {"status": response.status, "headers": received, "body": encode_base64(response.body)}

    def write(self, verb: str, resource: Resource, target: Object, body: object, uid: str = "") -> Object:
        """`verb` is a member of the generated enum."""
        arguments = (self._target(resource, target), resource.subresource, uid, to_json(body))
        return Object(json.loads(self._perform(self._steps.write_object, self._steps.Verb[verb], *arguments)))

    def delete(self, resource: Resource, target: Object, propagation: str) -> None:
        policy = self._steps.Propagation[propagation.upper()]
        self._perform(self._steps.delete_object, self._target(resource, target), target.uid, policy)

    def event(self, warning: bool, reason: str, message: str) -> None:
        self._perform(self._steps.record_event, warning, reason, message)

    def _target(self, resource: Resource, obj: Object) -> Any:
        return self._steps.Target(resource.api_version, resource.plural, obj.namespace, obj.name)

    def _perform(self, step: Callable[..., Any], *arguments: object) -> Any:
        try:
            return step(*arguments)
        except self._steps.Err as error:
            failure = error.value

        if isinstance(failure, self._steps.StepError_Rejected):
            raise APIError(failure.value.code, failure.value.reason, failure.value.message)
        if isinstance(failure, self._steps.StepError_Failed):
            raise QueryError(failure.value)
        self.is_interrupted = True
        raise Unwind
