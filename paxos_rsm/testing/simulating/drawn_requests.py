"""Draws calls of a service from its proto, for ``simulate(Seats)``."""

from collections.abc import Iterable
from random import Random
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.errors import ConfigError
from paxos_rsm.services import is_service
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.messages.calls import CALLER, IDEMPOTENCY_KEY, decode_call, decode_result, encode_call
from paxos_rsm.services.messages.schema import Descriptor, UserMethod, is_map, schema_of
from paxos_rsm.testing.simulating.drawn_values import ValuePool

DEPTH_MAX = 3
"""Levels of nested messages that get values."""
REPEATED_MAX = 3
"""Maximum number of values in a repeated field or a map."""
SET_CHANCE = 0.8
"""Chance that a field or an entry of the metadata is set."""
EXAMPLE_CHANCE = 0.3
"""Chance that a call uses one of the user's examples, if its method has any."""
KEY_CHANCE = 0.2
"""Chance that a call has an idempotency key."""
DIFFERENT_KEYS = 50
"""Number of idempotency keys. There are few, so that calls repeat them."""


def example_calls(cls: Any, examples: Iterable[Message]) -> list[str]:
    """Returns a call, in hex, of each method that takes an example. Raises ConfigError if an example fits none."""
    methods = schema_of(cls).offered.values() if is_service(cls) else ()
    calls = []
    for example in examples:
        paths = [each.path for each in methods if isinstance(example, each.request_type)]
        if not paths:
            raise ConfigError(
                f"examples has a {type(example).__name__}, which is no request of a ServiceMachine"
            )
        request = example.SerializeToString(deterministic=True)
        calls += [encode_call(path, request).hex() for path in paths]
    return calls


class DrawnRequests:
    """A CommandWorkload that calls all methods of a service.

    It reuses the values of the examples and of successful calls, so that later requests refer to things that exist.
    """

    def __init__(self, cls: type[ServiceMachine], examples: Iterable[str] = ()) -> None:
        """``examples`` come from :func:`example_calls`."""
        self._methods = schema_of(cls).offered
        methods = list(self._methods.values())
        # The simulator needs both kinds of request. If the service has only one kind, that serves as both.
        self._commands = [each for each in methods if not each.is_query] or methods
        self._queries = [each for each in methods if each.is_query] or methods
        self._metadata_keys = sorted({CALLER, *cls.metadata_keys})
        self._examples = [decode_call(bytes.fromhex(each)) for each in examples]
        self._values = ValuePool()
        self.succeeded: set[str] = set()
        """The paths of the methods that have returned a response."""
        for call in self._examples:
            request = self._methods[call.path].request_type.FromString(call.request)
            self._values.remember([request])

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        return self._draw_call(rnd, rnd.choice(self._commands))

    def query(self, rnd: Random) -> bytes:
        return self._draw_call(rnd, rnd.choice(self._queries))

    def answered(self, command: bytes, result: bytes) -> None:
        """Remembers the values in the request and in the responses of a successful call."""
        call = decode_call(command)
        outcome = decode_result(result)
        has_succeeded = outcome.HasField("response") or outcome.streamed or outcome.next_query
        if not has_succeeded:
            return
        self.succeeded.add(call.path)
        method = self._methods[call.path]
        request = method.request_type.FromString(call.request)
        encoded_responses = outcome.streamed or [outcome.response]
        responses = [method.response_type.FromString(each) for each in encoded_responses]
        self._values.remember([request, *responses])

    def queried(self, request: bytes, result: bytes) -> None:
        self.answered(request, result)

    def _draw_call(self, rnd: Random, method: UserMethod) -> bytes:
        request = method.request_type()
        examples = [each.request for each in self._examples if each.path == method.path]
        if examples and rnd.random() < EXAMPLE_CHANCE:
            request.ParseFromString(rnd.choice(examples))
        else:
            self._fill(rnd, request, DEPTH_MAX)
        metadata = self._draw_metadata(rnd)
        return encode_call(method.path, request.SerializePartialToString(deterministic=True), metadata)

    def _draw_metadata(self, rnd: Random) -> list[tuple[str, str]]:
        metadata = [(key, rnd.choice("abc")) for key in self._metadata_keys if rnd.random() < SET_CHANCE]
        if rnd.random() < KEY_CHANCE:
            metadata.append((IDEMPOTENCY_KEY, str(rnd.randrange(DIFFERENT_KEYS))))
        return metadata

    def _fill(self, rnd: Random, message: Message, levels: int) -> None:
        """Gives most fields of a message a value, down to ``levels`` levels of nesting."""
        if levels == 0:
            return
        for field in message.DESCRIPTOR.fields:
            for _ in range(_draw_value_count(rnd, message, field)):
                self._add_value(rnd, message, field, levels)

    def _add_value(self, rnd: Random, message: Message, field: Descriptor, levels: int) -> None:
        content = getattr(message, field.name)
        if is_map(field):
            self._add_map_entry(rnd, content, field, levels)
        elif field.message_type:
            inner = content.add() if field.is_repeated else content
            inner.SetInParent()
            self._fill(rnd, inner, levels - 1)
        elif field.is_repeated:
            content.append(self._values.draw(rnd, field))
        else:
            setattr(message, field.name, self._values.draw(rnd, field))

    def _add_map_entry(self, rnd: Random, entries: Any, field: Descriptor, levels: int) -> None:
        key_field, value_field = field.message_type.fields
        if value_field.message_type:
            key = self._values.draw(rnd, key_field)
            self._fill(rnd, entries[key], levels - 1)
        else:
            value = self._values.draw(rnd, value_field)
            key = self._values.draw(rnd, key_field)
            entries[key] = value


def _draw_value_count(rnd: Random, message: Message, field: Descriptor) -> int:
    """Draws how many values a field gets."""
    if field.is_repeated:
        return rnd.randint(0, REPEATED_MAX)
    is_set = rnd.random() < SET_CHANCE
    if field.containing_oneof and message.WhichOneof(field.containing_oneof.name):
        # Use even odds instead, or the last field of a oneof would nearly always replace the earlier ones.
        return rnd.randint(0, 1)
    return 1 if is_set else 0
