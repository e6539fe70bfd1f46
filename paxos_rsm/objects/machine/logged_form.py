"""The form of a class that the log has begun, and what follows from it on this server."""

from paxos_rsm.machines.base import NewForm
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.objects.machine.rules import ObjectRules


class LoggedForm:
    """The form that is currently in force, and how this server's class differs from it.

    Each new form replaces this object, so nothing derived from the previous form survives. The oldest logs have a
    version instead of a form, and a new object has neither.
    """

    def __init__(self, rules: ObjectRules, version: int, number: int, *, is_current: bool) -> None:
        self.rules = rules
        self.content = rules.form
        self.version = version
        """The version that all servers had when the last command was sent. NO_VERSION before the first notice."""
        self.number = number
        """Number of forms that the log has begun. A NewForm counts only if it has the next number."""
        self.is_current = is_current
        """Whether this server would propose the same form."""
        self.exists = version > NO_VERSION
        """Whether the log says that all members have the class."""
        self.has_effects = rules.form is not None and not rules.replays_commands
        """Whether the log has the effects of the object's commands."""
        self.shapes = rules.agreed
        """The attributes that all servers have."""
        self.lacking = {name.encode() for name in rules.lacking}
        """The attributes and fields of the form that the class lacks. This server drops them."""
        self.not_agreed = {name.encode() for name in rules.shapes.keys() - self.shapes.keys()}
        """The attributes of the class that the form lacks. Commands may not change them."""
        self.next_notices: dict[int, NewForm | None] = {}
        """The notices of the forms proposed next, by hash. They may be large, and are needed until one begins."""
