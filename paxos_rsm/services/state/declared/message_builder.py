"""Builds a protobuf message from its saved fields, which a migration may have changed.

Protobuf would convert some values, and let one field of a oneof replace another. Both are refused here.
"""

from collections.abc import Callable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from paxos_rsm.services.messages.schema import Descriptor, is_map
from paxos_rsm.services.state.declared.document import TAG
from paxos_rsm.services.state.declared.message_writer import ABSENT, MESSAGE_DEPTH_MAX, UNKNOWN
from paxos_rsm.services.state.declared.problems import Unsavable, quoted
from paxos_rsm.services.state.declared.records import message_name
from paxos_rsm.services.state.declared.saved_record import SavedRecord
from paxos_rsm.util.protobuf import DECODE_ERRORS

_CLASSES_BY_TYPE: dict[int, tuple[type, ...]] = {
    FieldDescriptor.TYPE_BOOL: (bool,),
    FieldDescriptor.TYPE_STRING: (str,),
    FieldDescriptor.TYPE_BYTES: (bytes,),
    FieldDescriptor.TYPE_FLOAT: (float, int),
    FieldDescriptor.TYPE_DOUBLE: (float, int),
}
"""What a field of each type accepts. All other scalar fields take an int."""
LEFT_OVER = "is in the saved state, but not in this code"
MISSING = "was in the saved state, and is missing now"


class MessageBuilder:
    """Fills messages, and tells ``note_built`` which message or part stands for each SavedRecord."""

    def __init__(self, note_built: Callable[[SavedRecord, Any], None]) -> None:
        self._note_built = note_built

    def fill(self, message: Any, saved: Any, depth: int = 0) -> None:
        """Fills an empty message from a SavedRecord, or from a message that a migration has made. Raises Unsavable."""
        if type(saved) is type(message):
            message.SetInParent()
            message.MergeFrom(saved)
            return
        name = message_name(message.DESCRIPTOR)
        if type(saved) is not SavedRecord or saved.get(TAG) != name:
            raise Unsavable(f"is declared as {name}, but has a {_class_name(saved)}")
        if depth > MESSAGE_DEPTH_MAX:
            raise Unsavable(f"has more than {MESSAGE_DEPTH_MAX} levels of messages")
        self._note_built(saved, message)
        if ABSENT not in saved:
            message.SetInParent()
        fields = message.DESCRIPTOR.fields_by_name
        for name in saved.node:
            if name not in saved and name in fields:
                raise Unsavable(f"{MISSING}. To clear it, set it to None").inside(f".{name}")
        for name, content in saved.items():
            try:
                self._set(message, name, content, depth + 1)
            except Unsavable as error:
                raise error.inside(f".{name}") from None
            except (TypeError, ValueError, OverflowError, *DECODE_ERRORS) as error:
                raise Unsavable(f"does not fit its field: {error!s:.200}").inside(f".{name}") from None

    def _set(self, message: Any, name: str, content: Any, depth: int) -> None:
        if name in (TAG, ABSENT):
            return
        if name == UNKNOWN:
            message.MergeFromString(content)
            return
        field = message.DESCRIPTOR.fields_by_name.get(name)
        if field is None:
            raise Unsavable(LEFT_OVER)
        if content is None:
            return
        if not field.is_repeated:
            self._set_single(message, field, content, depth)
        elif is_map(field):
            self._fill_map(getattr(message, name), field, content, depth)
        else:
            self._fill_list(getattr(message, name), field, content, depth)

    def _set_single(self, message: Any, field: Descriptor, content: Any, depth: int) -> None:
        oneof = field.containing_oneof
        rival = None if oneof is None else message.WhichOneof(oneof.name)
        if field.message_type is None:
            setattr(message, field.name, _checked(field, content))
        else:
            self.fill(getattr(message, field.name), content, depth)
        if rival is not None and not message.HasField(rival):
            raise Unsavable(f"would replace {rival}, which is in the same oneof")

    def _fill_list(self, repeated: Any, field: Descriptor, content: Any, depth: int) -> None:
        if type(content) is not list:
            raise Unsavable(f"is a repeated field, but has a {_class_name(content)}")
        if field.message_type is None:
            repeated.extend([_checked(field, each) for each in content])
            return
        for index, each in enumerate(content):
            try:
                self.fill(repeated.add(), each, depth)
            except Unsavable as error:
                raise error.inside(f"[{index}]") from None

    def _fill_map(self, mapping: Any, field: Descriptor, content: Any, depth: int) -> None:
        if type(content) is not dict:
            raise Unsavable(f"is a map, but has a {_class_name(content)}")
        entry = field.message_type.fields_by_name
        for key, each in content.items():
            try:
                _checked(entry["key"], key)
                if entry["value"].message_type is None:
                    mapping[key] = _checked(entry["value"], each)
                else:
                    self.fill(mapping[key], each, depth)
            except Unsavable as error:
                raise error.inside(f"[{quoted(key)}]") from None


def _checked(field: Descriptor, value: Any) -> Any:
    accepted = _CLASSES_BY_TYPE.get(field.type, (int,))
    if type(value) not in accepted:
        raise Unsavable(f"takes {accepted[0].__name__}, but has a {_class_name(value)}")
    return value


def _class_name(value: Any) -> str:
    if type(value) is SavedRecord:
        return quoted(value.get(TAG))
    if isinstance(value, Message):
        return message_name(value.DESCRIPTOR)
    return type(value).__name__
