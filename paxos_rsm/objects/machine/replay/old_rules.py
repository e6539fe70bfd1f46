"""The rules of the earlier editions. A machine chooses them when it meets a form or a version of such a log."""

import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from decimal import Context
from functools import partial
from typing import Any
from zlib import crc32

from paxos_rsm.errors import MachineFailed
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.json_state import BOOKKEEPING, TIMERS
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import MethodCalls
from paxos_rsm.objects.machine.forms import Form
from paxos_rsm.objects.machine.last_run import LastRun
from paxos_rsm.objects.machine.replay.changed_code import check_code
from paxos_rsm.objects.machine.replay.determinism import leave_out_differences
from paxos_rsm.objects.machine.replay.field_filter import FieldFilter
from paxos_rsm.objects.machine.replay.old_calls import OldCalls, checked_form
from paxos_rsm.objects.machine.replay.old_shapes import attribute_shape, filtered
from paxos_rsm.objects.machine.replay.text_forms import TextForm, text_form
from paxos_rsm.objects.machine.rules import Conversions, ObjectRules
from paxos_rsm.objects.methods import CALL_PREFIX, Method
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.parameters import CallArguments
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import Shape
from paxos_rsm.objects.state.stack import retry_on_overflow

log = logging.getLogger(__name__)


class OldRules(ObjectRules):
    """Stores values, encodes timers and runs commands exactly as the release that began the form."""

    undoes_timer_count = False

    def __init__(self, definition: Definition, form: Form | None, version: int, last_run: LastRun) -> None:
        """The oldest logs have only a ``version``. Raises MachineFailed if the class does not fit."""
        if form is None:
            check_code(definition, version, last_run)
        self.edition = Edition(form.edition) if form else Edition.FIRST
        self.replays_commands = self.edition < Edition.EFFECTS
        self._log_version = version
        self._accepts_changes = last_run.accepts_changes
        self._withheld = last_run.added
        """New commands of this class. They are refused while the log does not say the form: others may lack them."""
        self._filter: FieldFilter | None = None
        super().__init__(definition, form)
        if self.replays_commands:
            unused = leave_out_differences(definition) if self.edition else set(self.properties)
            self.properties = {name: each for name, each in self.properties.items() if name not in unused}

    def _fit(self, attributes: Collection[str]) -> dict[str, Shape]:
        definition, form = self.declared, self.form
        if form is None or self.replays_commands:
            own: TextForm = checked_form(definition, form, accepts_changes=self._accepts_changes)
        else:
            own = text_form(definition)
            self._refuse(list(own.changed_types(form)))
        if form is not None:
            members = () if self.replays_commands else own.lacking_members(form)
            self.lacking = {name: name in members for name in own.lacking(form)}
            self._filter, self.constants = own.field_filter(form), own.other_constants(form)
        self.is_own = form == own.content
        self.is_narrowed = self._filter is not None
        try:
            return {name: attribute_shape(definition, name, self._filter) for name in attributes}
        except TypeError as error:
            raise MachineFailed(f"{error}. Upgrade all servers before the class gets this type") from None

    def method_calls(self, caches: Caches, context: Context) -> MethodCalls:
        if not self.replays_commands:
            return super().method_calls(caches, context)
        return OldCalls(
            self.declared, caches, context, self.constants, self.form, self._log_version, self._withheld
        )

    def configure(self, journal: Journal) -> None:
        super().configure(journal)
        journal.is_strict = not self.replays_commands
        journal.all_are_newest = self.form is not None  # servers of the first release have no forms

    def adopted(self, name: str, old: Definition, journal: Journal, value: Any) -> Any:
        value = super().adopted(name, old, journal, value)
        for number, timer in (
            value.content.items() if name == TIMERS and not isinstance(old, OldRules) else ()
        ):
            called, _, data = timer.call.partition(b"\0")
            if data.startswith(CALL_PREFIX):  # `__init__` has set it
                method = self.calls[called]
                value.content[number] = timer._replace(
                    call=method.old.call(*method.arguments_in(data), for_timer=True)
                )
        return value

    def conversions(
        self, old: ObjectRules, first: Mapping[str, list[bytes]], journal: Journal
    ) -> Conversions:
        """Decodes a value again only where those releases did, because that may run its hooks."""
        types = old.form.types if old.form and not old.replays_commands else {}
        has_other_fields = self.form and any(
            self.form.types.get(name, each) != each for name, each in types.items()
        )
        completing = (self._filter or FieldFilter({}, {})).completing()

        def converted(name: str, value: Any) -> Any:
            shape = self.shapes[name]
            value = self.adopted(name, old, journal, value)
            if self.edition and not old.edition:  # the collections get other classes
                value = retry_on_overflow(shape.adopt, value, shape, journal)
            if name in first and shape.parts(value) != first[name]:
                value = shape.read(first[name], journal)
            if has_other_fields and name not in BOOKKEEPING:
                complete = attribute_shape(self.declared, name, completing)
                value = shape.read(complete.parts(complete.adopt(value, shape, journal)), journal)
            return value

        return {name: partial(converted, name) for name in self.agreed}

    def end(self, following: ObjectRules, journal: Journal, digest: Callable[[], bytes]) -> None:
        """Makes the servers compare their whole states once, because these forms lack large initial values."""
        if not isinstance(following, OldRules):
            journal.checksum = crc32(digest(), journal.checksum)

    # ---- calls and timers ----------------------------------------------------------------------------------

    def for_all_servers(self, method: Method) -> Method:
        return method.old

    def timer_method(self, function: Any) -> Method:
        return super().timer_method(function) if self.edition else self.methods[function.__name__]

    def timer_call(self, method: Method, arguments: CallArguments, journal: Journal) -> bytes:
        positional, named = filtered(arguments, self._filter, journal)
        return old_method(method, self.edition).call(positional, named, for_timer=True)

    def method_for_timer(self, call: bytes) -> Method:
        if not self.replays_commands:
            return super().method_for_timer(call)
        return old_method(self.calls[call.partition(b"\0")[0]], self.edition)

    def check_timers(self, calls: Iterable[bytes], commands: Collection[bytes]) -> None:
        """Checks that the class has the commands that timers call, if it replays them. Logs or raises MachineFailed."""
        names = {each.partition(b"\0")[0] for each in calls} if self.replays_commands else set()
        for name in sorted(names.difference(commands)):
            problem = f"a timer calls {self.name}.{name.decode()}, which this class does not have"
            if not self._accepts_changes and (self.form is None or name.decode() in self.form.commands):
                raise MachineFailed(
                    f"{problem}. Keep the command until the timer has run out. If it has another name now, declare it "
                    f"with @command(name={name.decode()!r})"
                )
            log.error("%s. Nothing is executed", problem)
