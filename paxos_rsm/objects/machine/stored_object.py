"""The state of a replicated object, and how it passes from one form to the next.

A *form* is the types and constants of a class, on which all servers must agree. The log says which form counts.
"""

from collections.abc import Iterable, Mapping
from decimal import getcontext
from functools import partial
from typing import Any
from zlib import crc32

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.effects import StateVersion
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.objects.json_state import TIMERS
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.forms import Form
from paxos_rsm.objects.machine.local_class import LocalClass
from paxos_rsm.objects.machine.quarantine import Quarantine
from paxos_rsm.objects.machine.rounds import EffectPart
from paxos_rsm.objects.machine.rules import MANUAL, Conversions
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.shapes import with_variant
from paxos_rsm.objects.state.sizes import estimated_bytes
from paxos_rsm.objects.state.stack import retry_on_overflow

FORMED = 1 << 31
"""Added to the version in log and snapshots that have a form. Servers that know no forms refuse such a version."""


class StoredObject:
    """The replicated state of an object: its values, their journal, and the logged form that describes them.

    Invariants:

    1. The values are stored with the types of the logged form, even if this server's class declares wider ones.
       :meth:`begin_form` converts them at the same log position on every server.
    2. ``state_version`` identifies the last applied effect or form, so that stale effects can be recognized.
    3. ``object`` stays the same instance, even across a restore, because an embedding program may refer to it.
    """

    def __init__(self, replicated: Replicated, local: LocalClass) -> None:
        """Takes over a new object. It has no logged form until the log or a snapshot supplies one."""
        self.object = replicated
        self.local = local
        self.caches = Caches(replicated)
        self._decimal_context = getcontext().copy()
        self.quarantine = Quarantine()
        self.has_strict_notice = False
        """Whether an old log has begun the strict rules (``old_notices.py``)."""
        self.must_jump = False
        """Whether the state comes from another cluster, and the positions of its events have not jumped yet."""
        self.activate(NO_VERSION)
        self._adopt()
        self.journal.checksum = 0  # ignores initial values: a newer class may have more

    def _adopt(self) -> None:
        """Takes over the values of the object. From now on, only the log can change it."""
        missing = self.local.definition.shapes.keys() - vars(self.object).keys()
        if missing:
            raise TypeError(f"{self.local.name}.{min(missing)} has no value; set it in __init__")
        self.journal: Journal = vars(self.object)["_journal"]
        store_loans(vars(self.object), self.local.definition.shapes)  # of the constructor
        self._configure_journal()
        self.journal.lock()

    def _configure_journal(self) -> None:
        """Copies the rules of the current form to the journal, so that commands do only what all servers can do."""
        self.rules.configure(self.journal)
        self.journal.is_strict |= self.has_strict_notice

    def clear(self) -> None:
        """Resets the state, as if the object had never been created."""
        self.activate(NO_VERSION)
        self.has_strict_notice = False
        self.replace(type(self.object)())
        self.journal.checksum = 0

    def replace(self, other: Replicated) -> None:
        """Gives the object the state of another one. Values that its methods have cached are removed."""
        state, new = vars(self.object), vars(other)
        state.update(new)
        for cached in state.keys() - new.keys():
            del state[cached]
        self.caches.clear(self.object)
        self._adopt()
        self.quarantine.slots = {}

    def check_timers(self, calls: Iterable[bytes]) -> None:
        """In old logs, checks that this class has the commands that these encoded timer ``calls`` need."""
        self.rules.check_timers(calls, self.calls.commands)

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and an estimate of their memory in bytes."""
        return 1, sum(estimated_bytes(vars(self.object)[name]) for name in self.form.shapes)

    def running_digest(self) -> bytes:
        """Returns a hash of the effects since the last call, or in old logs, of the answers and stored values."""
        checksum, self.journal.checksum = self.journal.checksum, 0
        return crc32(self.quarantine.for_digest(), checksum).to_bytes(4, "big")

    # ---- forms ----------------------------------------------------------------------------------------------

    def activate(self, version: int, form: Form | None = None, number: int = 0) -> None:
        """Switches to a form or version, but converts no values. Raises MachineFailed if the class does not fit."""
        self.form = self.local.accept(version, form, number)
        self.rules = self.form.rules
        self.calls = self.rules.method_calls(self.caches, self._decimal_context)
        self.is_deleted = False
        """Whether this server has applied a delete, and has had no command since. Not part of the state."""
        self.has_tombstone = False
        """Whether snapshots record that the object was deleted. A server without the object ignores that."""
        self.uncopied: list[bytes] | None = None
        """The applied effects that the executor's copy lacks (``copies.py``). None: no copy follows this state."""
        self.state_version: StateVersion = 0, 0, 0
        self.parts: list[EffectPart] = []
        """The first parts of a large effect or form."""
        self.quarantine.missed = {}

    def begin_form(self, form: Form, number: int, first: Mapping[str, list[bytes]], slot: int) -> None:
        """Switches to the next form, and converts the values. ``first`` has the logged initial values."""
        old, existed = self.rules, self.form.exists
        self.activate(form.version, form, number)
        rules, journal = self.rules, self.journal
        self.state_version = 0, slot, number  # no ballot has the round 0
        self._configure_journal()
        # 1. The values change to the types of the form.
        first = {name: parts for name, parts in first.items() if not existed or name not in old.agreed}
        self._convert(rules.conversions(old, first, journal))
        if TIMERS in first:
            journal.armed = list(vars(self.object)[TIMERS])
        # 2. Retired attributes get the initial values of the class, as on a server that restores a later snapshot.
        if existed and (ended := old.agreed.keys() - rules.agreed.keys()):
            declared = vars(type(self.object)())

            def initial(name: str, _value: Any) -> Any:
                return rules.shapes[name].read(rules.shapes[name].parts(declared[name]), journal)

            self._convert({name: partial(initial, name) for name in ended})
        # 3. Collections get the `maxlen` or the default that the class now declares.
        for name, shape in self.form.shapes.items():
            if rules.has_other_variant(name, old):
                self._convert({name: partial(with_variant, form.variants.get(name), shape, journal=journal)})

    def _convert(self, conversions: Conversions) -> None:
        """Replaces each attribute in ``conversions`` by its function's result. The journal cannot undo this."""
        state = vars(self.object)
        state |= {name: convert(state[name]) for name, convert in conversions.items()}

    def check_members(self) -> None:
        """Raises MachineFailed if a mutable record has a retired enum member. Only decoding the record shows that."""
        if (members := self.rules.lacking_members) and self.unreadable(self.form.shapes):
            raise MachineFailed(
                f"the stored {self.local.name} still uses a retired enum member ({', '.join(members)}). Start the "
                f"class that has it, and change those values first {MANUAL}"
            )

    def unreadable(self, attributes: Iterable[str]) -> str:
        """Returns the first of ``attributes`` whose stored value does not fit the type in this server's class.

        Returns an empty string if all fit. No value is changed.
        """

        def tried(name: str, value: Any) -> Any:
            retry_on_overflow(
                self.local.definition.shapes[name].adopt, value, self.form.shapes[name], Journal()
            )
            return value

        for name in attributes:
            try:
                self._convert({name: partial(tried, name)})
            except (TypeError, ValueError, LookupError, AttributeError, OverflowError):
                return name
        return ""
