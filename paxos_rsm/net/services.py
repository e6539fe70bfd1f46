"""The descriptors of our services, with the paths and message types of their methods."""

from importlib import import_module
from typing import Any

from google.protobuf.message import Message

ETCD_PACKAGES = {"Lock": "v3lockpb", "Election": "v3electionpb"}
"""etcd's packages for these services. The others are in ``etcdserverpb``."""


def service_of(name: str) -> Any:
    """Returns the descriptor of a service such as ``KV``. Ignores a package before the name."""
    name = name.rpartition(".")[2]
    file = name.removeprefix("Server").lower()  # ServerReflection is in reflection.proto
    return import_module(f"paxos_rsm.v1.{file}_pb2").DESCRIPTOR.services_by_name[name]


def names_of(service: str) -> tuple[str, str]:
    """Returns our full name of a service, and etcd's."""
    return service_of(service).full_name, f"{ETCD_PACKAGES.get(service, 'etcdserverpb')}.{service}"


def method_of(name: str) -> Any:
    """Returns the descriptor of a method, given as ``KV/Put`` or by its path. Raises KeyError if there is none."""
    service, _, method = name.rpartition("/")
    return service_of(service).methods_by_name[method]


def path_of(name: str, *, at_etcd: bool = False) -> str:
    """Returns the path of a method such as ``KV/Put``, in our package or in etcd's."""
    method = method_of(name)
    ours, etcds = names_of(method.containing_service.name)
    return f"/{etcds if at_etcd else ours}/{method.name}"


def message_types(method: str) -> tuple[type[Message], type[Message]]:
    """Returns the types of the request and the response of a method such as ``KV/Put``."""
    from google.protobuf.message_factory import GetMessageClass  # few clients need it

    found = method_of(method)
    return GetMessageClass(found.input_type), GetMessageClass(found.output_type)
