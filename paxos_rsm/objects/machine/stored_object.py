"""The state of a replicated object: its form and its snapshots.

A *form* is the types and constants of a class, on which all servers must agree. The log says which form counts.
"""

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from decimal import getcontext
from functools import partial
from hashlib import blake2b
from typing import Any, TypeVar
from zlib import crc32

import msgspec

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import NO_FORM, NO_VERSION, VERSION, NewForm, Timeout
from paxos_rsm.machines.effects import StateVersion
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import TIMERS
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.forms import ClassForm, Form, class_form
from paxos_rsm.objects.machine.rounds import DECODE_PART, OF_FORM, PART, EffectPart, join, split
from paxos_rsm.objects.machine.rules import MANUAL, Conversions, ObjectRules
from paxos_rsm.objects.packing import LEFT_OUT, PackingFailed
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.constants import with_constants
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.editions import NEWEST
from paxos_rsm.objects.state.effects import Patch
from paxos_rsm.objects.state.journal import Journal, View
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.shapes import encodable, encoded, with_variant
from paxos_rsm.objects.state.sizes import estimated_bytes
from paxos_rsm.objects.state.stack import retry_on_overflow
from paxos_rsm.objects.state.value_caches import without_filling

LENGTH_BYTES = 4
FORMED = 1 << 31
"""Added to the version in log and snapshots that have a form. Servers that know no forms refuse such a version."""
WHOLE_FORM_BYTES_MAX = 1 << 20
"""Maximum size of a form for earlier releases, which cannot join parts. A larger object waits for the upgrade."""
DECODE_NEW_FORM = msgspec.msgpack.Decoder(tuple[int, Form, dict[str, list[bytes]]]).decode
"""The number of the form, the form, and the initial values of its attributes."""

T = TypeVar("T")

log = logging.getLogger(__name__)


class StoredObject(ABC):
    """The base of ObjectMachine. The state has only the attributes and fields of the logged form.

    The form also decides the rules by which values are stored and commands run (``rules.py``).

    A snapshot is a sequence of parts, each after its length: the header, then for each attribute its elements
    in lists, and an empty part. The header is a map, so that later versions can add to it.
    """

    name: str
    """The name in ``--object``. Empty for the object of ``--machine``."""

    def __init__(self, replicated: Replicated) -> None:
        self._definition = definition_of(type(replicated))
        self._name = self._definition.name
        self.objections = self._definition.objections
        self._caches = Caches(replicated)
        self._decimal_context = getcontext().copy()
        self._has_strict_notice = False
        self._queries_changed = 0
        """The last form that may have changed the results of queries, so that those that wait are repeated."""
        self.version = self._definition.version
        self.versions = {VERSION: self.version}
        self._own = class_form(self._definition)
        self.accepts_changes = False
        """Whether changed commands may replay a log of an earlier edition."""
        self.may_drop_data = False
        """Whether stored attributes and fields that the class lacks are dropped with a warning, as in development."""
        self.changed: Callable[[], str] = str
        """Returns why this class cannot continue a state of which the log does not say the form. Empty: it can."""
        self.withheld: Collection[str] = ()
        """New commands of this class. They are refused while the log does not say the form: others may lack them."""
        self.state_version: StateVersion
        self.changed_form_at = 0
        """The last slot in which this server has replaced one form by another, or has deleted the object."""
        self._activate(NO_VERSION)
        self.packing_error = ""
        """Why the last snapshot does not use the packing that the class declares."""
        self._adopt(replicated)
        self._journal.checksum = 0  # ignores initial values: a newer class may have more
        self.forms = {VERSION: self._own.number}

    def _with_constants(self, function: Callable[..., T]) -> Callable[..., T]:
        return with_constants(self._definition.cls, self._rules.constants, function)

    def _adopt(self, replicated: Replicated) -> None:
        """Takes over an object. From now on, only the log can change it."""
        missing = self._definition.shapes.keys() - vars(replicated).keys()
        if missing:
            raise TypeError(f"{self._name}.{min(missing)} has no value; set it in __init__")
        self.object = replicated
        self._journal: Journal = vars(replicated)["_journal"]
        store_loans(vars(replicated), self._definition.shapes)  # of the constructor
        self._configure_journal()
        self._journal.lock()
        self.quarantined: dict[str, int] = {}
        """The slot of the first effect that did not fit, by the object's name in its folder, or under an empty name.

        A quarantined object follows the logged versions and answers, but keeps its last whole state.
        """
        self._seen: tuple[int, ...] | None = None
        """The last command at the last call of :meth:`has_changed`. None: the state is new."""

    def _configure_journal(self) -> None:
        """Copies the rules of the current form to the journal, so that commands do only what all servers can do."""
        self._rules.configure(self._journal)
        self._journal.is_strict |= self._has_strict_notice

    @property
    def has_form(self) -> bool:
        """Whether the log has begun a form of the class. The oldest logs only have a version."""
        return self._form is not None

    def is_own_form(self, number: int) -> bool:
        """Whether a hash of a form is that of this class, in any edition."""
        return number == self._own.number or any(each.number == number for each in self._earlier_forms())

    def _earlier_forms(self) -> list[ClassForm]:
        """Returns the forms that earlier releases compute for this class, oldest first."""
        from paxos_rsm.objects.replay.old_rules import earlier_forms

        return earlier_forms(self._definition)

    @property
    def exists(self) -> bool:
        """Whether the log says that all members have the class."""
        return self._log_version > NO_VERSION

    def clear(self) -> None:
        """Resets the state, as if the object had never been created."""
        self._activate(NO_VERSION)
        self._has_strict_notice = False
        self._replace(type(self.object)())
        self._journal.checksum = 0

    def mark_deleted(self, *, in_snapshots: bool = True) -> None:
        """Resets the state, and keeps leaders from creating the object again before its next command."""
        self.clear()
        self.is_deleted, self.has_tombstone = True, in_snapshots

    def _replace(self, other: Replicated) -> None:
        """Gives the object the state of another one. Values that its methods have cached are removed."""
        state, new = vars(self.object), vars(other)
        state.update(new)
        for cached in state.keys() - new.keys():
            del state[cached]
        self._caches.clear(self.object)
        self._adopt(self.object)

    def _check_timers(self, calls: Iterable[bytes]) -> None:
        self._rules.check_timers(calls, self._calls.commands)

    # ---- forms ----------------------------------------------------------------------------------------------

    def _rules_for(self, version: int, form: Form | None) -> ObjectRules:
        """Chooses the rules for a form, or in the oldest logs for a version. Raises MachineFailed."""
        if form.edition == NEWEST if form else version == NO_VERSION:
            return ObjectRules(self._definition, form)
        if form is not None and form.edition > NEWEST:
            raise MachineFailed(f"the cluster runs {self._name} with a newer paxos_rsm; upgrade this server")
        if form is None and version > self.version:
            raise MachineFailed(
                f"the cluster uses version {version} of {self._name}, and this server has version {self.version}; "
                "install the newer code on it"
            )
        if form is None and version != NO_VERSION and (changed := self.changed()):
            raise MachineFailed(changed)
        from paxos_rsm.objects.replay.old_rules import OldRules

        return OldRules(self._definition, form, version, self.withheld, self.accepts_changes)

    def _activate(self, version: int, form: Form | None = None, forms_begun: int = 0) -> None:
        """Switches to the rules of a form or version. Raises MachineFailed if this class does not fit."""
        rules = self._rules_for(version, form)
        self._lacking = self._check_lacking(rules.lacking)
        """The attributes and fields of the form that the class lacks. This server drops them."""
        self._form = form
        self._rules = rules
        self.is_deleted = False
        """Whether this server has applied a delete, and has had no command since. Not part of the state."""
        self.has_tombstone = False
        """Whether snapshots record that the object was deleted. A server without the object ignores that."""
        self.uncopied: list[bytes] | None = None
        """The applied effects that the executor's copy lacks (``copies.py``). None: no copy follows this state."""
        self._next_forms: dict[int, NewForm | None] = {}
        """By edition: the notice of the next form. It may be large, and is needed until that form begins."""
        self.has_effects = form is not None and not rules.replays_commands
        """Whether the log has the effects of this object's commands."""
        self.state_version = 0, 0, 0
        self.parts: list[EffectPart] = []
        """The first parts of a large effect or form."""
        self._missed: dict[str, list[list[Patch]]] = {}
        """For a quarantined object: the patches of each effect that it lacks, in the encoding of this form.

        The cause may be a bug in the class, and then they fit again after a fix. So snapshots keep them.
        """
        self._forms_begun = forms_begun
        """Number of forms that the log has begun. A NewForm counts only if it has the next number."""
        self._is_current = form == self._own.content
        self.accepts_changes &= not self._is_current
        self._log_version = version
        """The version that all servers had when the last command was sent. NO_VERSION before the first notice."""
        self._shapes = rules.agreed
        """The attributes that all servers have."""
        self._not_in_form = {name.encode() for name in rules.shapes.keys() - self._shapes.keys()}
        self._calls = rules.method_calls(self._caches, self._decimal_context)

    def _check_lacking(self, names: Collection[str]) -> set[bytes]:
        """Raises MachineFailed unless the class may drop these stored names, which it lacks. Returns them encoded."""
        if lost := sorted(set(names) - self._definition.retired):
            problem = f"the stored {self._name} has {', '.join(lost)}, which this class lacks"
            if not self.may_drop_data:
                raise MachineFailed(
                    f"{problem}. To drop the data, declare Retired({', '.join(map(repr, lost))}) in the class. To "
                    f"rename it, start the earlier class, dump the object, and load it again {MANUAL}"
                )
            log.warning("%s. The data is dropped", problem)
        return {name.encode() for name in names}

    def _check_members(self) -> None:
        """Raises MachineFailed if a mutable record has a retired enum member. Only decoding the record shows that."""
        if (members := self._rules.lacking_members) and self._unreadable(self._shapes):
            raise MachineFailed(
                f"the stored {self._name} still uses a retired enum member ({', '.join(members)}). Start the class "
                f"that has it, and change those values first {MANUAL}"
            )

    def _unreadable(self, attributes: Iterable[str]) -> str:
        """Returns an attribute with a value that cannot be converted to the class's own type, or an empty string."""

        def tried(name: str, value: Any) -> Any:
            retry_on_overflow(self._definition.shapes[name].adopt, value, self._shapes[name], Journal())
            return value

        for name in attributes:
            try:
                self._convert({name: partial(tried, name)})
            except (TypeError, ValueError, LookupError, AttributeError, OverflowError):
                return name
        return ""

    def _begin_form(self, data: bytes, slot: int) -> None:
        """Applies a NewForm notice, and converts the state. Ignores it if another server's notice came first."""
        if data.startswith(PART) and not (data := join(self.parts, DECODE_PART(data[1:]))):
            return
        number, form, first = DECODE_NEW_FORM(data)
        if number != self._forms_begun + 1:
            return
        old, existed = self._rules, self.exists
        old_variants = {} if self._form is None else self._form.variants
        caught_up = self.apply_missed()  # the last chance, because the encoding changes
        self._activate(form.version, form, number)
        self._missed = {name: [] for name in caught_up}
        rules, journal = self._rules, self._journal
        if existed and self.has_effects:
            self.changed_form_at = slot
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
        for name, shape in self._shapes.items():
            if rules.has_other_variant(name, old):
                self._convert({name: partial(with_variant, form.variants.get(name), shape, journal=journal)})
        # 4. Earlier releases did not log large initial values, so the servers compare their whole states once.
        if old.is_old and not rules.is_old:
            journal.checksum = crc32(self.digest(), journal.checksum)
        journal.loans.clear()
        self._caches.end_queries()
        before = old.shapes, old.edition, old.constants, old_variants
        if before != (rules.shapes, rules.edition, rules.constants, form.variants):
            self._seen, self._queries_changed = None, number
        log.info("the servers agree on a class", extra={"class": self._name, "number": number})

    @abstractmethod
    def apply_missed(self) -> list[str]:
        """Applies the effects that quarantined objects lack, as far as they fit. Returns the objects that took all."""

    def _convert(self, conversions: Conversions) -> None:
        state = vars(self.object)
        state |= {name: convert(state[name]) for name, convert in conversions.items()}

    def _initial_values(self, attributes: Iterable[str], rules: ObjectRules) -> dict[str, list[bytes]]:
        """Returns the snapshot parts of attributes that no command has changed yet, as other rules encode them."""
        rules.configure(scratch := Journal())
        values = {
            name: rules.adopted(name, self._rules, scratch, vars(self.object)[name]) for name in attributes
        }
        return {name: rules.shapes[name].parts(value) for name, value in values.items()}

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """Returns the notice that the leader puts before commands (see FormedStateMachine)."""
        return [self.announcement(VERSION, versions[VERSION], others)]

    def announcement(
        self,
        timer: int,
        version: int,
        others: Callable[[], Mapping[int, Collection[int | None]]],
        *,
        is_alone: bool = True,
    ) -> Timeout:
        """Returns the notice to put before commands: a NewForm if all members have this class, or else the version.

        ``others()`` returns the other members' form hashes. With ``--machine`` (``is_alone``), the object must work at
        once, so the first proposed form counts, and members with another one stop. Beside a store, it waits for all.
        """
        if self.is_deleted or (self.has_effects and not is_alone):
            version = NO_VERSION  # a deposed leader's notice must not create a deleted object again
        if self._is_current or self.is_deleted or self._missed:  # missed effects need their form
            return Timeout(timer, version)
        hashes = set(others()[timer])
        is_first = not self.exists and NO_FORM not in hashes
        offered = self._own
        agreeing = {offered.number}
        if not self.exists and hashes - {offered.number, NO_FORM, None}:
            # A new object need not wait for the end of a rolling upgrade.
            earlier = [each for each in self._earlier_forms() if each.number in hashes]
            # Prefer an earlier form that another member has.
            offered, agreeing = [*earlier, offered][0], {*agreeing, *(each.number for each in earlier)}
        if hashes <= agreeing or (is_first and is_alone):
            self._check_members()  # otherwise this form would stop every server, also in each replay
            form = self._new_form(timer, offered.content)
            if form is not None and (form.split or len(form.form) <= WHOLE_FORM_BYTES_MAX):
                return form
        return Timeout(timer, NO_VERSION if is_first else version)

    def _new_form(self, timer: int, form: Form) -> NewForm | None:
        """Returns the notice that begins a form, with the initial values of the attributes that it adds.

        Returns None if a stored value cannot be converted, because the notice would then stop every server.
        """
        if form.edition in self._next_forms:
            return self._next_forms[form.edition]
        rules, stored, notice = self._rules_for(form.version, form), self._shapes if self.exists else {}, None
        changed = [name for name, shape in stored.items() if rules.agreed.get(name, shape) is not shape]
        if name := self._unreadable(changed):
            remedy = "Replace or remove that value, and restart the servers"
            log.error(
                "%s.%s has a value that does not fit its type, so the servers keep the earlier class. %s",
                self._name,
                name,
                remedy,
            )
        else:
            first = self._initial_values(sorted(form.attributes.keys() - stored.keys()), rules)
            data = ENCODE((self._forms_begun + 1, form, first))
            in_parts = partial(split, data, self.name, (OF_FORM, len(data), crc32(data)))
            notice = NewForm(timer, FORMED + form.version, data, None if rules.is_old else in_parts)
        self._next_forms[form.edition] = notice
        return notice

    # ---- snapshots -----------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Returns the state as of this call, in parts. It uses the class's packing if all servers can read it."""
        packing, header = self._definition.packing, self._header()
        self.packing_error = ""
        computed: Collection[str] | None = packing.computed  # attributes to omit; None: do not pack at all
        if self._form is not None:
            agreed = self._form.computed
            computed = agreed and [name for name in agreed if name in packing.computed]
        elif packing.since > (self._log_version if self.exists else self.version):
            computed = None
        if packing.only_read or computed is None:
            return self._parts(self._view(), header)
        no_hashes: dict[str, bytes] = {}
        leave_out = self._with_constants(packing.leave_out)
        header["left_out"] = self._packed_or(no_hashes, leave_out, self.object, self._shapes, computed)
        return self._parts(self._view(), header, lambda part: self._packed_or(part, packing.pack, part))

    def _header(self) -> dict[str, Any]:
        """Returns the header of a snapshot. It has only the keys that the log's edition knows."""
        journal = self._journal
        header: dict[str, Any] = {"version": self._log_version}
        header |= {"time_ms": journal.time_ms, "checksum": journal.checksum}
        if self._has_strict_notice:
            header["strict"] = True
        if self.has_effects or self.parts:
            header["parts"] = [*self.parts]
        if self.has_effects:
            header |= {"state_version": self.state_version, "lacking": sorted(self._lacking)}
        if self.quarantined:  # Releases that know no quarantine refuse a header without the version.
            header["quarantine"] = {"state_version": header.pop("state_version"), "slots": self.quarantined}
            header["missed"] = {name: [*effects] for name, effects in sorted(self._missed.items())}
        if self._form is not None:
            header |= {"version": FORMED + self._log_version, "form": self._form, "number": self._forms_begun}
        return header

    def _packed_or(self, default: T, pack: Callable[..., T], *arguments: Any) -> T:
        """Returns ``pack(*arguments)``. If the class's packing fails, logs that once and returns ``default``."""
        try:
            return pack(*arguments)
        except PackingFailed as error:
            if not self.packing_error:
                log.error("%s. The snapshot has the automatic form", error)
            self.packing_error = str(error)
            return default

    def _view(self) -> View:
        state = vars(self.object)
        fields = {name: encodable(state[name], shape) for name, shape in self._shapes.items()}
        return self._journal.view(fields)

    def _parts(
        self, view: View, header: dict[str, Any], pack: Callable[[bytes], bytes] = bytes
    ) -> Iterator[bytes]:
        """Yields the framed parts of a snapshot: the header, and then each attribute with an empty part after it."""
        yield framed(ENCODE(header | {"attributes": list(view.fields)}))
        for name, value in view.fields.items():
            is_left_out = name in header.get("left_out", ())
            for part in [LEFT_OUT] if is_left_out else map(pack, encoded(value, view)):
                yield framed(part)
                yield b""  # lets the server do other work
            yield framed(b"")

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state. Attributes that the snapshot does not have get their initial values.

        Raises MachineFailed if the snapshot is damaged, or if its types are not those of the class.
        """
        restored = type(self.object)()
        store_loans(vars(restored), self._definition.shapes)
        try:
            quarantined = without_filling(partial(self._read, unframed(chunks), restored))
        except PackingFailed as error:
            raise MachineFailed(
                f"{error}. If the class has changed, first start this server with the earlier code and only_read=True "
                "(docs/build/objects.md, Smaller snapshots)"
            ) from None
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._snapshot_mismatch(error) from None
        self._replace(restored)
        self.quarantined = quarantined
        self._check_timers(scheduled.call for scheduled in vars(self.object)[TIMERS].values())
        self._check_members()

    def _snapshot_mismatch(self, error: Exception) -> MachineFailed:
        cause = f"{type(error).__name__}: {str(error)[:200]}"
        return MachineFailed(f"the snapshot does not have the state of this {self._name}: {cause}")

    def _read(self, parts: Iterator[bytes], restored: Replicated) -> dict[str, int]:
        """Reads a snapshot into a new object, and switches to its form. Returns :attr:`quarantined`."""
        packing, state = self._definition.packing, vars(restored)
        journal: Journal = state["_journal"]
        header: dict[str, Any] = msgspec.msgpack.decode(next(parts, b""), type=dict[str, Any])
        if "form" in header:
            form = msgspec.convert(header["form"], Form)
            self._activate(form.version, form, int(header["number"]))
        else:
            self._activate(int(header["version"]))
        self._has_strict_notice = "strict" in header
        header |= header.get("quarantine", {})
        self.parts = msgspec.convert(header.get("parts", []), list[EffectPart])
        self._missed = msgspec.convert(header.get("missed", {}), dict[str, list[list[Patch]]])
        if self._form is None:
            self._check_lacking(set(header["attributes"]) - self._shapes.keys())
        elif self.has_effects:
            self.state_version = msgspec.convert(header["state_version"], StateVersion)
            if dropped := set(header["lacking"]) - self._lacking:
                raise MachineFailed(
                    f"the snapshot is of a server that has retired {min(dropped).decode()} of {self._name} and dropped "
                    f"its data. Finish that deployment, or replace this member {MANUAL}"
                )
        self._rules.configure(journal)
        shapes = self._shapes
        left_out: dict[str, bytes] = dict(header.get("left_out", {}))
        for name in shapes.keys() - header["attributes"]:
            state[name] = self._rules.adopted(name, self._definition, journal, state[name])
        for name in header["attributes"]:
            content = iter(partial(next, parts, b""), b"")  # the parts up to the next empty one
            if name in shapes and name not in left_out:
                state[name] = shapes[name].read(map(packing.unpack, content), journal)
            for _ in content:  # skips an attribute that was not read
                pass
        for _ in parts:
            pass
        journal.time_ms, journal.checksum = header["time_ms"], header["checksum"]
        journal.armed = list(state[TIMERS])
        journal.lock()
        compute = self._with_constants(packing.compute)
        state |= {
            name: shapes[name].read(compute(name, shapes[name], restored, expected), journal)
            for name, expected in left_out.items()
            if name in shapes
        }
        return msgspec.convert(header.get("slots", {}), dict[str, int])

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and an estimate of their memory in bytes."""
        return 1, sum(estimated_bytes(vars(self.object)[name]) for name in self._shapes)

    def digest(self) -> bytes:
        """Returns a hash of the state, 16 bytes."""
        digest = blake2b(self._quarantine_bytes(), digest_size=16)
        for part in self._parts(self._view(), {}):
            digest.update(part)
        return digest.digest()

    def running_digest(self) -> bytes:
        """Returns a hash of the effects since the last call, or in old logs, of the answers and stored values."""
        checksum, self._journal.checksum = self._journal.checksum, 0
        return crc32(self._quarantine_bytes(), checksum).to_bytes(4, "big")

    def _quarantine_bytes(self) -> bytes:
        return ENCODE(self.quarantined) if self.quarantined else b""


def name_in(call: bytes) -> bytes:
    return call.partition(b"\0")[0]


def framed(part: bytes) -> bytes:
    """Puts the length of a part before it."""
    return len(part).to_bytes(LENGTH_BYTES, "big") + part


def unframed(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the parts that :func:`framed` has marked, however the stream was cut into chunks."""
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        at = 0
        while len(buffer) >= (start := at + LENGTH_BYTES):
            end = start + int.from_bytes(buffer[at:start], "big")
            if end > len(buffer):
                break
            yield buffer[start:end]
            at = end
        buffer = buffer[at:]
