"""Finds the methods of a servicer in its generated code, and decides how each of them is served."""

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

from paxos_rsm.services.messages.marks import has_mark, has_marked_name, set_mark
from paxos_rsm.services.messages.retiring import retire
from paxos_rsm.util.protobuf import imports_first

Descriptor: TypeAlias = Any
"""Describes a file, service, method, message or field. Each implementation of protobuf has other classes for them."""
F = TypeVar("F", bound="Callable[..., Any] | singledispatchmethod[Any]")
NO_PROTO_PLUS = (
    "Stubs and messages of proto-plus do not work: generate them from the .proto with grpc_tools.protoc"
)

# Each decorator sets one of these attributes on its method.
QUERY_ATTRIBUTE = "no_side_effects"
UNREPLICATED_ATTRIBUTE = "not_replicated"
PRIVATE_ATTRIBUTE = "is_private"


def no_side_effects(method: F) -> F:
    """Makes a method of a ServiceMachine a query, like ``option idempotency_level = NO_SIDE_EFFECTS`` in its proto.

    A query runs on one member, and must not change the state. It may wait for a change, and stream its responses.
    An override needs this decorator again, and so does each variant of a ``singledispatchmethod``. A decorator above
    it must use ``functools.wraps``, or the method is a command.
    """
    function = method.func if isinstance(method, singledispatchmethod) else method
    vars(function)[QUERY_ATTRIBUTE] = True
    return method


def not_replicated(method: Callable[..., Any]) -> Any:
    """Makes a method of a ServiceMachine ordinary code, which runs in a thread of the member that got the call.

    It may block, do I/O, and stream in both directions. Its ``self`` has only the class's functions. It reaches the
    state through stubs on ``context.channel``; see :class:`CallContext`. It is not atomic: if its member fails, its
    commands so far remain. Overrides inherit the decorator.

    A ``yield`` returns once the response has left the member, so the caller may never get it. If the method hands out
    work, schedule a command that takes it back.

    While any such method runs, as with an open stream, the member rarely frees reference cycles. Libraries such as
    httpx keep each response in one, so call ``gc.collect(1)`` after a large download.
    """
    set_mark(method, UNREPLICATED_ATTRIBUTE)
    return method


def private(method: F) -> F:
    """Hides a command or a query of a ServiceMachine from callers. Overrides inherit the decorator.

    Only ``context.channel`` and the sessions of administrators, such as a :class:`ServiceChannel`, reach it.
    """
    set_mark(method, PRIVATE_ATTRIBUTE)
    return method


class UserMethod:
    """A method of a user's proto, with the message classes of the pool that its descriptor is in."""

    def __init__(self, descriptor: Descriptor) -> None:
        self.name: str = descriptor.name
        self.path = _path_of(descriptor)
        self.request_type = GetMessageClass(descriptor.input_type)
        self.response_type = GetMessageClass(descriptor.output_type)
        self.is_stream: bool = descriptor.server_streaming
        """Whether it streams its responses."""
        self.takes_stream: bool = descriptor.client_streaming
        self.is_query: bool = descriptor.GetOptions().idempotency_level == MethodOptions.NO_SIDE_EFFECTS
        """Whether its proto says so. In a ServiceSchema, :func:`no_side_effects` counts too."""

    def code_in(self, cls: type) -> Any:
        """Returns the function of a servicer that executes this method."""
        code = getattr_static(cls, self.name)
        if isinstance(code, singledispatchmethod):
            return code.dispatcher.dispatch(self.request_type)
        return code

    def has_decorator(self, cls: type, attribute: str) -> bool:
        """Whether a decorator has set ``attribute`` on this method in ``cls``, or on one that it overrides."""
        for base in cls.__mro__:
            if self.name not in vars(base):
                continue
            # The decorator may stand above or below another one, such as staticmethod or singledispatchmethod.
            places = (vars(base)[self.name], getattr(base, self.name), self.code_in(base))
            if any(has_mark(place, attribute) for place in places):
                return True
            if has_marked_name(base, self.name, attribute):
                return True
        return False


def find_method(path: str) -> UserMethod:
    """Returns a method of an imported proto. Raises KeyError."""
    return UserMethod(descriptor_pool.Default().FindMethodByName(path[1:].replace("/", ".")))


def wrong_message(rule: str, message: object) -> TypeError:
    """Returns the error for a message of another class. A class of proto-plus has the same name as the right one."""
    metaclass = type(type(message))
    is_proto_plus = metaclass.__module__ == "proto.message"
    return TypeError(f"{rule}. {NO_PROTO_PLUS}" if is_proto_plus else rule)


class ServiceSchema:
    """The methods that a class offers. It never changes, so :func:`schema_of` shares it among all instances.

    The first row that fits a method decides where it is listed:

    ==================================================  =================  =================================
    the method                                          if implemented     otherwise
    ==================================================  =================  =================================
    has ``@not_replicated``                             unreplicated
    streams requests, or is a command that streams      refused_paths and  refused_paths
                                                        unserved_paths
    is unary, or is a query that streams                served             nowhere
    ==================================================  =================  =================================

    The constructor raises TypeError if the class serves no unary method, or has a wrong name in ``retired_names``.
    """

    def __init__(self, cls: type) -> None:
        self.services: dict[str, Descriptor] = {}
        """The generated services among the base classes, by full name."""
        self.served: dict[str, UserMethod] = {}
        """The commands and queries that the class implements, by path."""
        self.unreplicated: dict[str, UserMethod] = {}
        """The methods with :func:`not_replicated`, by path. The terms and the log never have them."""
        self.refused_paths: list[str] = []
        """The streaming methods that a replicated service cannot have."""
        self.unserved_paths: list[str] = []
        """The refused methods that the class implements all the same."""
        self.private_paths: set[str] = set()
        for base in filter(_is_generated_servicer, cls.__mro__):
            service = _service_of(base)
            self.services[service.full_name] = service
            for descriptor in service.methods:
                self._add(UserMethod(descriptor), cls, generated_base=base)

        self.methods = {path: method for path, method in self.served.items() if not method.is_stream}
        """The served unary methods, which the terms declare unless they are retired."""
        if not self.methods and (self.served or self.unreplicated or self.unserved_paths):
            raise TypeError(
                "a replicated service needs a unary command or query, but this class has only streams and methods "
                "with @not_replicated. Move the code that changes the state to a command"
            )
        if not self.methods:
            raise TypeError(
                f"derive the class from a generated servicer too, and implement a unary method. {NO_PROTO_PLUS}"
            )
        retired = frozenset(map(_full_name_of, getattr(cls, "retired_names", ())))
        self.offered = {
            path: method for path, method in self.served.items() if _full_name_of(path) not in retired
        }
        """The served methods that are not retired."""
        callable_methods = self.served | self.unreplicated
        self.public = {
            path: method for path, method in callable_methods.items() if path not in self.private_paths
        }
        """The methods that ports offer to callers."""

        files = imports_first(service.file for service in self.services.values())
        self.file_names = {file.name for file in files}
        self.files = self._files_for_terms(files, retired)
        """The protos with their imports, as in ``ServiceTerms.files``."""

    def _add(self, method: UserMethod, cls: type, generated_base: type) -> None:
        """Lists a method according to the table above."""
        if hasattr(method.code_in(cls), QUERY_ATTRIBUTE):
            method.is_query = True
        if method.has_decorator(cls, PRIVATE_ATTRIBUTE):
            self.private_paths.add(method.path)

        is_implemented = getattr(cls, method.name) is not getattr(generated_base, method.name)
        is_streaming_command = method.is_stream and not method.is_query
        if method.has_decorator(cls, UNREPLICATED_ATTRIBUTE):
            self.unreplicated[method.path] = method
        elif method.takes_stream or is_streaming_command:
            self.refused_paths.append(method.path)
            if is_implemented:
                self.unserved_paths.append(method.path)
        elif is_implemented:
            self.served[method.path] = method

    def _files_for_terms(self, files: Iterable[Descriptor], retired: frozenset[str]) -> list[bytes]:
        """Serializes the protos with only :attr:`methods`, and without the retired names."""
        serialized = []
        unknown_names = set(retired)
        for file in files:
            proto = FileDescriptorProto.FromString(file.serialized_pb)
            for service in proto.service:
                for method in reversed(file.services_by_name[service.name].methods):
                    if _path_of(method) not in self.methods:
                        del service.method[method.index]
            unknown_names -= retire(proto, proto.package, retired)
            serialized.append(proto.SerializeToString())
        if unknown_names:
            raise TypeError(
                "retired_names must list the full names of unary methods, fields and enum values that the class still "
                f"has, such as bank.Account.note. Remove or correct {min(unknown_names)!r}"
            )
        return serialized

    def dropped_extensions(self) -> list[str]:
        """Returns the loaded extensions that the terms lack. Adding them would change the results of old logs."""
        request_types = [method.request_type for method in self.methods.values()]
        response_types = [method.response_type for method in self.methods.values()]
        dropped = []
        for message in reachable_messages(each.DESCRIPTOR for each in request_types + response_types):
            extensions = message.file.pool.FindAllExtensions(message)
            dropped += [each.full_name for each in extensions if each.file.name not in self.file_names]
        return sorted(dropped)


schema_of = cache(ServiceSchema)


def inner_messages(messages: Iterable[Descriptor]) -> set[Descriptor]:
    """Returns the message types of the fields of these messages."""
    return {field.message_type for message in messages for field in message.fields if field.message_type}


def reachable_messages(roots: Iterable[Descriptor]) -> set[Descriptor]:
    """Returns these messages, and all messages in them, at any depth."""
    messages: set[Descriptor] = set()
    new_messages = set(roots)
    while new_messages:
        messages |= new_messages
        new_messages = inner_messages(new_messages) - messages
    return messages


def can_have_map(message: Descriptor) -> bool:
    return any(each.GetOptions().map_entry for each in reachable_messages([message]))


def is_map(field: Descriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _is_generated_servicer(cls: type) -> bool:
    """Whether the module of a class defines the function that registers it, as generated code does."""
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
    name = handlers[0].service_name()
    with suppress(KeyError):
        return descriptor_pool.Default().FindServiceByName(name)
    # x_pb2_grpc does not import x_pb2 if all messages are in other files.
    _import_if_present(servicer.__module__.removesuffix("_grpc"))
    try:
        return descriptor_pool.Default().FindServiceByName(name)
    except KeyError:
        raise TypeError(f"first import the _pb2 module that defines {name}. {NO_PROTO_PLUS}") from None


def _import_if_present(module: str) -> None:
    """Passes on every error except the absence of this very module, such as the absence of one that it imports."""
    try:
        import_module(module)
    except ModuleNotFoundError as error:
        if error.name != module:
            raise


def _path_of(method: Descriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"


def _full_name_of(path: str) -> str:
    """Turns ``/bank.Bank/Transfer`` into ``bank.Bank.Transfer``. A full name stays as it is."""
    return path.strip("/").replace("/", ".")
