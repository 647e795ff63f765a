"""HTTPS requests, which the host sends to an endpoint that the operator has granted."""

import base64
import json
from collections.abc import Mapping
from typing import Any, TypedDict, Unpack
from urllib.parse import urlencode

from ._errors import QueryError
from ._objects import Json, encode_base64
from ._rounds import ask
from ._values import to_json


class Response:
    def __init__(self, request: str, result: Json) -> None:
        self._request = request
        self.status: int = result["status"]
        self.ok = 200 <= self.status < 300
        self.headers: dict[str, str] = result["headers"]
        """The names are in lower case."""
        self.body = base64.b64decode(result["body"])

    @property
    def text(self) -> str:
        """Bytes that are not UTF-8 survive a round trip through `encode_data`."""
        return self.body.decode(errors="surrogateescape")

    def json(self) -> Any:
        try:
            return json.loads(self.body)
        except ValueError:
            raise QueryError(f"{self._request}: the response is not valid JSON") from None


class HTTPError(QueryError):
    """The status of a response is not 2xx."""

    def __init__(self, request: str, response: Response) -> None:
        super().__init__(f"{request}: status {response.status}")
        self.response = response


class _Options(TypedDict, total=False):
    params: Mapping[str, str | int]
    headers: Mapping[str, str]
    json: Any
    body: str | bytes
    check: bool


class Endpoint:
    """A server outside the cluster. Create it with `Plugin.endpoint`."""

    def __init__(self, name: str) -> None:
        self.name = name

    def request(
        self,
        method: str,
        url: str = "",
        *,
        params: Mapping[str, str | int] | None = None,
        headers: Mapping[str, str] | None = None,
        json: Any = None,
        body: str | bytes = b"",
        check: bool = True,
    ) -> Response:
        """Sends a request to a path below the endpoint's URL. With `check`, a status other than 2xx raises."""
        method = method.upper()
        # Errors appear in Events, so they omit the query string and the bodies.
        summary = f"{self.name}: {method} {url.partition('?')[0] or '/'}"
        if params:
            url += ("&" if "?" in url else "?") + urlencode(params)

        fields = {name.lower(): value for name, value in (headers or {}).items()}
        if json is not None:
            if body:
                raise TypeError("pass either `json` or `body`")
            body = to_json(json)
            fields.setdefault("content-type", "application/json")

        query = {"endpoint": self.name, "method": method, "url": url, "headers": fields, "body": encode_base64(body)}
        response = Response(summary, ask("https", query, url, *fields.values()))
        if check and not response.ok:
            raise HTTPError(summary, response)
        return response

    def get(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("GET", url, **options)

    def head(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("HEAD", url, **options)

    def post(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("POST", url, **options)

    def put(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("PUT", url, **options)

    def patch(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("PATCH", url, **options)

    def delete(self, url: str = "", **options: Unpack[_Options]) -> Response:
        return self.request("DELETE", url, **options)
