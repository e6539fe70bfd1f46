"""A client for the JSON API of a real etcd or of our servers."""

import base64
import http.client
import json
from typing import Any

TIMEOUT_S = 30.0
OWN = ("cluster_id", "member_id", "raft_term")
"""Header fields that differ between servers."""


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


KEY, OTHER = b64("http/key"), b64("http/other")


class Http:
    """One connection for all requests."""

    def __init__(self, endpoint: str) -> None:
        self._connection = http.client.HTTPConnection(endpoint, timeout=TIMEOUT_S)

    def ask(self, method: str, path: str, value: Any = None) -> tuple[int, str]:
        """Returns the status and the body of the response."""
        self._connection.request(method, path, None if value is None else json.dumps(value))
        response = self._connection.getresponse()
        return response.status, response.read().decode()

    def call(self, path: str, value: Any) -> tuple[int, Any]:
        """Posts to the JSON API. Returns the status, and the response without the fields that must differ."""
        status, text = self.ask("POST", f"/v3/{path}", value)
        answer = json.loads(text)
        for name in OWN:
            answer.get("header", {}).pop(name, None)
        answer.pop("error", None)  # etcd 3.4 repeats the message under this name, 3.5 does not
        return status, answer
