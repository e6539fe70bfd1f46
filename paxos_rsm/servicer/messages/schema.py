"""Finds the methods of a servicer in its generated code."""

import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache, singledispatchmethod
from importlib import import_module
from inspect import getattr_static
from types import SimpleNamespace
from typing import Any, TypeAlias, TypeVar

from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto, MethodOptions
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.servicer.messages.retiring import retire
from paxos_rsm.util.protobuf import imports_first

Descriptor: TypeAlias = Any
"""Describes a file, service, method, message or field. Each implementation of protobuf has other classes for them."""
F = TypeVar("F", bound="Callable[..., Any] | singledispatchmethod[Any]")
NO_PROTO_PLUS = (
    "Stubs and messages of proto-plus do not work: generate them from the .proto with grpc_tools.protoc"
)


def no_side_effects(method: F) -> F:
    """Marks a method of a ServiceMachine as a query, like ``option idempotency_level = NO_SIDE_EFFECTS`` in its proto.

    A query runs on one member, and must not change the state. It may wait for a change, and stream its responses.
    A method that overrides a marked one needs its own mark, and so does each variant of a ``singledispatchmethod``.
    """
    vars(method.func if isinstance(method, singledispatchmethod) else method)["no_side_effects"] = True
    return method


def not_replicated(method: Callable[..., Any]) -> Any:
    """Marks a method of a ServiceMachine as ordinary code, which runs in a thread of the member that got the call.

    It may block, do I/O, and stream in both directions. Its ``self`` has only the class's functions. It reaches the
    state through stubs on ``context.channel``; see :class:`CallContext`. It is not atomic: if its member fails, its
    commands so far remain. Overrides inherit the mark.
    """
    vars(method)["not_replicated"] = True
    return method


def private(method: F) -> F:
    """Hides a command or a query of a ServiceMachine from callers. Overrides inherit the mark.

    Only ``context.channel`` and the sessions of administrators, such as a :class:`ServiceChannel`, reach it.
    """
    vars(method)["is_private"] = True
    return method


class UserMethod:
    """A method of a user's proto."""

    def __init__(self, descriptor: Descriptor) -> None:
        self.name: str = descriptor.name
        self.path = _path_of(descriptor)
        self.request_type = GetMessageClass(descriptor.input_type)
        self.response_type = GetMessageClass(descriptor.output_type)
        self.is_stream: bool = descriptor.server_streaming
        self.takes_stream: bool = descriptor.client_streaming
        self.is_query: bool = descriptor.GetOptions().idempotency_level == MethodOptions.NO_SIDE_EFFECTS

    def code_in(self, cls: type) -> Any:
        """Returns the function of a servicer that executes this method."""
        code = getattr_static(cls, self.name)
        return code.dispatcher.dispatch(self.request_type) if isinstance(code, singledispatchmethod) else code

    def has_mark(self, cls: type, mark: str) -> bool:
        """Whether this method, or one that it overrides, has a mark. That may be on a descriptor or on its function."""
        return any(
            hasattr(code, mark)
            for base in cls.__mro__
            if self.name in vars(base)
            for code in (vars(base)[self.name], getattr(base, self.name), self.code_in(base))
        )


def find_method(path: str) -> UserMethod:
    """Returns a method of an imported proto. Raises KeyError."""
    return UserMethod(descriptor_pool.Default().FindMethodByName(path[1:].replace("/", ".")))


def wrong_message(rule: str, message: object) -> TypeError:
    """Returns the error for a message of another class. A class of proto-plus has the same name as the right one."""
    is_proto_plus = type(type(message)).__module__ == "proto.message"
    return TypeError(f"{rule}. {NO_PROTO_PLUS}" if is_proto_plus else rule)


class ServiceSchema:
    """What a class offers. The constructor raises TypeError if that is nothing."""

    def __init__(self, cls: type) -> None:
        self.services: dict[str, Descriptor] = {}
        self.served: dict[str, UserMethod] = {}
        """The unary methods and streaming queries that the class implements, by path."""
        self.refused_paths: list[str] = []
        """The other streaming methods."""
        self.unserved_paths: list[str] = []
        """Those of them that the class implements."""
        self.unreplicated: dict[str, UserMethod] = {}
        """The methods with :func:`not_replicated`. The terms and the log never have them."""
        self.private_paths: set[str] = set()
        for base in filter(_is_generated_servicer, cls.__mro__):
            service = _service_of(base)
            self.services[service.full_name] = service
            for descriptor in service.methods:
                method = UserMethod(descriptor)
                method.is_query |= hasattr(method.code_in(cls), "no_side_effects")
                is_implemented = getattr(cls, method.name) is not getattr(base, method.name)
                if method.has_mark(cls, "is_private"):
                    self.private_paths.add(method.path)
                if method.has_mark(cls, "not_replicated"):
                    self.unreplicated[method.path] = method
                elif method.takes_stream or (method.is_stream and not method.is_query):
                    self.refused_paths.append(method.path)
                    self.unserved_paths += [method.path] * is_implemented
                elif is_implemented:
                    self.served[method.path] = method
        self.methods = {path: method for path, method in self.served.items() if not method.is_stream}
        """The methods that the terms declare."""
        if not self.methods:
            raise TypeError(
                f"derive the class from a generated servicer too, and implement a unary method. {NO_PROTO_PLUS}"
            )
        files = imports_first(service.file for service in self.services.values())
        self.file_names = {file.name for file in files}
        retired = {name.strip("/").replace("/", ".") for name in getattr(cls, "retired_names", ())}
        self.offered = {
            path: m for path, m in self.served.items() if path[1:].replace("/", ".") not in retired
        }
        """The served methods that are not retired."""
        self.public = {
            path: m for path, m in (self.served | self.unreplicated).items() if path not in self.private_paths
        }
        """The methods that ports offer to callers."""
        self.files = [self._as_agreed(file, retired) for file in files]
        """The protos with their imports, as in ``ServiceTerms.files``."""
        if retired:
            raise TypeError(
                "retired_names must list the full names of unary methods, fields and enum values that the class still "
                f"has, such as bank.Account.note. Remove or correct {min(retired)!r}"
            )

    def _as_agreed(self, file: Descriptor, retired: set[str]) -> bytes:
        proto = FileDescriptorProto.FromString(file.serialized_pb)
        for service in proto.service:
            for method in reversed(file.services_by_name[service.name].methods):
                if _path_of(method) not in self.methods:
                    del service.method[method.index]
        retire(proto, proto.package, retired)
        return proto.SerializeToString()

    def maps_in_commands(self) -> set[str]:
        """Returns the full names of the map fields that the request of a command can contain, at any depth."""
        messages = _with_inner(each.request_type for each in self.methods.values() if not each.is_query)
        return {field.full_name for message in messages for field in message.fields if is_map(field)}

    def dropped_extensions(self) -> list[str]:
        """Returns the loaded extensions that the terms lack. Adding them would change the results of old logs."""
        messages = _with_inner(
            kind for each in self.methods.values() for kind in (each.request_type, each.response_type)
        )
        fields = (field for each in messages for field in each.file.pool.FindAllExtensions(each))
        return sorted(field.full_name for field in fields if field.file.name not in self.file_names)


schema_of = cache(ServiceSchema)


def inner_messages(messages: Iterable[Descriptor]) -> set[Descriptor]:
    return {field.message_type for message in messages for field in message.fields if field.message_type}


def _with_inner(message_types: Iterable[Any]) -> set[Descriptor]:
    messages = {each.DESCRIPTOR for each in message_types}
    while inner := inner_messages(messages) - messages:
        messages |= inner
    return messages


def is_map(field: Descriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _is_generated_servicer(cls: type) -> bool:
    return getattr(_registration_of(cls), "__module__", None) == cls.__module__


def _registration_of(cls: type) -> Any:
    return getattr(sys.modules.get(cls.__module__), f"add_{cls.__name__}_to_server", None)


def _service_of(servicer: type) -> Descriptor:
    """Returns the service of a generated class. Only the function that registers the class knows its full name."""
    handlers: list[Any] = []
    server = SimpleNamespace(
        add_generic_rpc_handlers=handlers.extend, add_registered_method_handlers=lambda *_: None
    )
    _registration_of(servicer)(servicer, server)
    with suppress(ImportError):  # x_pb2_grpc does not import x_pb2 if all messages are in other files
        import_module(servicer.__module__.removesuffix("_grpc"))
    try:
        return descriptor_pool.Default().FindServiceByName(name := handlers[0].service_name())
    except KeyError:
        raise TypeError(f"first import the _pb2 module that defines {name}. {NO_PROTO_PLUS}") from None


def _path_of(method: Descriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"
