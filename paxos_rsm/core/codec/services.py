"""The descriptors of our services, and the types of their messages, by name."""

from importlib import import_module
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass


def service_of(name: str) -> Any:
    """Returns the descriptor of a service such as ``KV``."""
    return import_module(f"paxos_rsm._proto.{name.lower()}_pb2").DESCRIPTOR.services_by_name[name]


def method_of(name: str) -> Any:
    """Returns the descriptor of a method such as ``KV/Put``."""
    service, _, method = name.partition("/")
    return service_of(service).methods_by_name[method]


def message_types(method: str) -> tuple[type[Message], type[Message]]:
    """Returns the types of the request and the response of a method such as ``KV/Put``."""
    found = method_of(method)
    return GetMessageClass(found.input_type), GetMessageClass(found.output_type)
