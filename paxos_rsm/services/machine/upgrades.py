"""Reads the terms in the log, and follows them by the rules of ``machines/upgrade.py``.

Terms arrive in a notice or in a snapshot. A *switch* is a frame that only pauses or resumes them.

At an entry that would block it, the machine raises MachineFailed, because others may have executed that entry with
code whose results it cannot reproduce. A server asks :meth:`Upgrades.predict` first, and fetches a snapshot instead.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from paxos_rsm.errors import InvariantViolation, MachineFailed
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.internal import NO_VERSION, TERMS_FORMAT_2
from paxos_rsm.machines.pausing import CodeHistory, LoggedTerms
from paxos_rsm.machines.slot_results import SlotResults
from paxos_rsm.machines.upgrade import (
    NEW_CODE,
    PAUSES,
    THIRD_FORMAT,
    Entry,
    Event,
    MemberCode,
    Offer,
    ServicePhase,
    Standing,
    Switch,
    TermsName,
    WorkEntry,
    counts,
    first_terms,
    how_to_vouch,
    next_terms,
    standing_after,
    standing_of_snapshot,
)
from paxos_rsm.machines.user_code.programs import program_of
from paxos_rsm.machines.version_floor import FIRST_VERSION
from paxos_rsm.services.machine.service import UsersService, has_default_oldest
from paxos_rsm.services.machine.terms import Terms, decode_terms, terms_of
from paxos_rsm.services.messages.compatibility import lacking_names
from paxos_rsm.services.messages.schema import ServiceSchema
from paxos_rsm.services.state.codec import StateCodec
from paxos_rsm.v1.servicer_pb2 import ServiceTerms

WORK = WorkEntry()
FIRST_STATE_BYTES_MAX = 64 << 10
"""Maximum bytes of the dump that the first terms carry."""
CHOOSE_ABORTS = (
    "in this cluster, a command that aborts has so far kept its changes. With changed code, an abort undoes them. List "
    'the methods whose changes must stay in {}, as in keep_changes_on_abort = ["Login"] for a count of failed logins. '
    "If there are none, write keep_changes_on_abort = [] (docs/reference/services.md#aborts)"
)


def old_log_error(version: int) -> MachineFailed:
    """Returns the error that stops a machine at an entry whose terms its code does not fit."""
    return MachineFailed(
        f"the log has entries of version {version}, which this code cannot execute, because it has changed. Use the "
        f"earlier code for them. If this code gives them the same results, {how_to_vouch(version)} "
        "(docs/operate/runbook.md#a-member-refuses-your-code)"
    )


class Upgrades(LoggedTerms):
    """Owns the standing of one machine, and offers that machine's terms to the cluster."""

    def __init__(self, schema: ServiceSchema, codec: StateCodec) -> None:
        self._schema = schema
        self._codec = codec
        self.results = SlotResults()
        self.terms: Terms | None = None
        """The latest terms in the log."""
        self.serving: Terms | None = None
        """The same, but only while this member executes commands under them."""
        self.is_in_server = False
        self.old_dump: bytes | None = None
        """While the code is new: the earlier code's dump. Snapshots keep it, so that this code can still start."""
        self.offers_state = bool(codec.shape)
        """Whether this member's first terms would carry its state. A hand-written dump may have a host's values."""
        self.state_names = codec.state_names

    def code_of(self, machine: UsersService) -> MemberCode:
        version, oldest = machine.code_version, machine.oldest_compatible_version
        if self.history is CodeHistory.CHANGED and not self.admits_changed_code:
            oldest = version + 1
        elif self.history is CodeHistory.INHERITED and has_default_oldest(machine):
            oldest = FIRST_VERSION
        return MemberCode(version, oldest, program_of(type(machine), version))

    def _code_under(self, machine: UsersService, terms: Terms) -> MemberCode:
        """An operator's word replaces the program, unless the state would have to be converted."""
        code = self.code_of(machine)
        if self.admits_changed_code and self._codec.has_shape(terms.shape):
            return code._replace(program=b"")
        return code

    def _set_standing(self, standing: Standing) -> None:
        self.standing = standing
        self.name = standing.terms
        self.version = standing.terms.version
        self.is_paused = standing.phase in PAUSES
        self.are_too_old = standing.phase in NEW_CODE
        self.serving = self.terms if standing.phase is ServicePhase.SERVING else None
        if not self.are_too_old:
            self.old_dump = None

    def _check_code(self, machine: UsersService, terms: Terms) -> None:
        """Raises MachineFailed if code that fits the terms by its version or program cannot follow them."""
        if terms.name.program and terms.code_version > machine.code_version:
            # The first terms count before all members have their version, so the version floor is still lower.
            raise MachineFailed(
                f"the log needs version {terms.code_version} of the state machine {type(machine).__qualname__}, but "
                f"this code is version {machine.code_version}. Install the newer code"
            )
        self._codec.check_shape(
            machine, terms.shape, terms.code_version
        )  # first: its remedy covers the proto
        local_terms = terms_of(machine, self._schema, shape=self._codec.shape)
        terms.check_code(local_terms, self._schema.methods)
        self._codec.check_values(terms.shape, terms.code_version)

    # ---- snapshots -----------------------------------------------------------------------------------------

    def stored(self) -> bytes:
        """Returns the terms as a snapshot has them. Those of a pause are the pausing message."""
        if self.terms is None:
            return b""
        if self.is_paused:
            return ServiceTerms(paused=self.terms.encoded).SerializeToString()
        return self.terms.encoded

    def restore(self, machine: UsersService, stored: bytes, dump: bytes) -> None:
        """Takes over what :meth:`stored` has returned. Raises MachineFailed if this code must not load the dump."""
        if not stored:
            self.terms = None
            self._set_standing(Standing())
            return
        paused = ServiceTerms.FromString(stored).paused
        terms = decode_terms(paused or stored)
        _refuse_leftover_promise(machine, terms.name)
        self._require_choice_of_aborts(machine, terms)
        self.terms = terms
        code = self._code_under(machine, terms)
        if self._is_made_for_later_terms(terms):
            code = code._replace(oldest_compatible_version=terms.code_version + 1)
        self.old_dump = dump
        self._set_standing(standing_of_snapshot(terms.name, code, is_paused=bool(paused)))
        if not self.are_too_old:
            self._check_code(machine, terms)
            return
        self._codec.check_values(terms.shape, terms.code_version)
        terms.warn_of_json_names(self._schema.methods)
        if terms.code_version == code.version and not self._codec.shape:
            # A hand-written `load` may read a declared state only in a version that expects it.
            self._codec.check_shape(machine, terms.shape, terms.code_version)

    def _require_choice_of_aborts(self, machine: UsersService, terms: Terms) -> None:
        """Raises MachineFailed for changed code that would leave a cluster on the rule of format 3 unnoticed."""
        could_undo = self.is_in_server and bool(self._codec.shape) and machine.undo_exceptions
        if not could_undo or terms.kept_aborts is not None or machine.keep_changes_on_abort is not None:
            return
        code = self._code_under(machine, terms)
        is_changed = code.version > terms.code_version or not code.fits(terms.name)
        is_replaced = any(
            each > terms.name and each.program != terms.name.program for each in self.stored_offers
        )
        if is_changed and not is_replaced:
            raise MachineFailed(CHOOSE_ABORTS.format(type(machine).__name__))

    def _is_made_for_later_terms(self, terms: Terms) -> bool:
        """Whether this code cannot follow a snapshot's terms, but the log replaces them by others of their version.

        A promise names only the version. If new code fails before its first snapshot, the fix has that code's shape and
        proto, and must convert the snapshot as that code did.
        """
        if not any(each.version == terms.code_version and each > terms.name for each in self.stored_offers):
            return False
        if not self._codec.has_shape(terms.shape):
            return True
        return bool(lacking_names(terms.methods, self._schema.methods))

    def note_conversion(self, source: bytes, result: bytes) -> None:
        """Records the hashes of the old dump, and of what new code has made of it. The members compare them."""
        self.conversion_source = source
        self._set_standing(replace(self.standing, conversion=result))

    # ---- the log -------------------------------------------------------------------------------------------

    def entries_in(self, timeouts: Sequence[Timeout]) -> list[Entry]:
        switch = _switch_in(timeouts)
        if switch is not None:
            return [switch]
        return [*(_offer_in(each) for each in timeouts if isinstance(each, NewForm)), WORK]

    def predict(self, frames: Iterable[Frame], code: MemberCode) -> Standing:
        standing = self.standing
        for frame in frames:
            if frame.timeouts and (frame.commands or frame.register or frame.expire):
                continue  # every member refuses such a frame
            entries = self.entries_in(frame.timeouts) if frame.timeouts or frame.commands else []
            for entry in entries:
                # The cluster's version decides only between early formats, which the same code fits.
                standing = standing_after(standing, entry, code, cluster_version=FIRST_VERSION)
        return standing

    def follow(self, machine: UsersService, timeouts: Sequence[Timeout]) -> bool:
        """Follows a frame of timeouts, and returns whether the machine must execute them.

        Raises MachineFailed if the frame blocks this code.
        """
        forms = [each for each in timeouts if isinstance(each, NewForm)]
        if not forms and self.serving is not None:
            return True
        switch = _switch_in(timeouts)
        if switch is not None:
            self._set_standing(self._after(machine, switch))
            return False
        for form in forms:
            self._follow_offer(machine, form)
        self.require_work(machine)
        return not self.is_paused

    def require_work(self, machine: UsersService) -> None:
        """Raises MachineFailed if a command or a time would block this code."""
        self._after(machine, WORK)

    def _after(self, machine: UsersService, entry: Entry) -> Standing:
        standing = standing_after(self.standing, entry, self.code_of(machine), machine.cluster_version)
        return _unless_blocked(standing)

    def _follow_offer(self, machine: UsersService, form: NewForm) -> None:
        offer = _offer_in(form)
        terms, first_state = _split(form.form)
        standing = self.standing
        if not counts(offer, standing, machine.cluster_version):
            return
        if self.admits_changed_code:
            standing = replace(standing, conversion=terms.name.conversion)
        code = self._code_under(machine, terms)
        standing = _unless_blocked(standing_after(standing, offer, code, machine.cluster_version))
        if self.terms is None and not terms.name.program and has_default_oldest(machine):
            vars(machine).pop("cluster_version", None)  # it was 0 when an earlier release began this log
        is_first = self.terms is None
        self.terms = terms
        self._set_standing(standing)
        self._check_code(machine, terms)
        if is_first:
            self.begin_with(machine, first_state)

    def begin_with(self, machine: UsersService, first_state: bytes) -> None:
        if first_state and first_state != self.first_state(machine):
            machine.load(first_state)

    def first_state(self, machine: UsersService) -> bytes:
        """Returns the dump for the first terms, because each member may have drawn or read other initial values.

        Empty if they cannot carry it.
        """
        if not self.offers_state:
            return b""
        try:
            dump = self._codec.dump(machine)
        except TypeError:  # the first snapshot reports that
            return b""
        if len(dump) > FIRST_STATE_BYTES_MAX:
            self.offers_state = False  # or each notice would dump it again
            return b""
        return dump

    # ---- proposals -----------------------------------------------------------------------------------------

    def pausing_timeout(self) -> Timeout:
        message = ServiceTerms(paused=self._required_terms().encoded)
        return NewForm(VERSION, NO_VERSION, message.SerializeToString())

    def resuming_timeout(self) -> Timeout:
        message = ServiceTerms(resumed=self._required_terms().encoded)
        return NewForm(VERSION, NO_VERSION, message.SerializeToString())

    def _required_terms(self) -> Terms:
        if self.terms is None:
            raise InvariantViolation("a service without terms cannot be paused. This is a bug in paxos_rsm")
        return self.terms

    def announcements(
        self, machine: UsersService, versions: Mapping[int, int], others: Collection[MemberCode]
    ) -> Sequence[Timeout]:
        """Returns what this member adds to its next notice.

        ``versions`` has the lowest ones among all members, and ``others`` the code of those that are connected.
        """
        lowest = versions[VERSION]
        name = self._name_to_offer(machine, versions, others)
        if name is not None:
            terms = terms_of(machine, self._schema, name, self._codec.shape, earlier=self.terms)
            form = terms.encoded
            if self.terms is None and name.format > THIRD_FORMAT:
                form += ServiceTerms(first_state=self.first_state(machine)).SerializeToString()
            return [NewForm(VERSION, lowest, form)]
        if self.serving is not None and machine.cluster_version < lowest == self.version:
            # Raises the cluster's version. The terms do not count again, but a leader logs any form at once.
            return [NewForm(VERSION, lowest, self.serving.encoded)]
        return [Timeout(VERSION, machine.cluster_version)]

    def _name_to_offer(
        self, machine: UsersService, versions: Mapping[int, int], others: Collection[MemberCode]
    ) -> TermsName | None:
        code, lowest = self.code_of(machine), versions[VERSION]
        newest_format = versions.get(TERMS_FORMAT_2, 0) + 1
        if self.terms is None:
            return first_terms(code, newest_format)
        if lowest != code.version:
            return None
        name = next_terms(self.standing, code, others, newest_format)
        if name is None or not counts(Offer(name, lowest), self.standing, machine.cluster_version):
            return None
        return name


def _refuse_leftover_promise(machine: UsersService, terms: TermsName) -> None:
    """Raises MachineFailed if the promise names a version that a snapshot's terms have already replaced.

    It was then made for an earlier upgrade, and would let this code run beside the present one without a pause. Terms
    without a program are exempt, because release 0.12.0 told authors to keep the number.
    """
    oldest = machine.oldest_compatible_version
    if terms.program and oldest < terms.version < machine.code_version:
        raise MachineFailed(
            f"oldest_compatible_version is {oldest}, but the cluster already runs version {terms.version}, so that "
            "line is left from an earlier upgrade. Delete it, and start the server again. Only if this code gives "
            f"the commands of version {terms.version} the same results, set it to {terms.version} instead"
        )


def _unless_blocked(standing: Standing) -> Standing:
    if standing.phase is ServicePhase.BLOCKED:
        raise old_log_error(standing.terms.version)
    return standing


def _offer_in(form: NewForm) -> Offer:
    terms, first_state = _split(form.form)
    return Offer(terms.name, lowest_version=form.armed, carries_state=bool(first_state))


def _split(form: bytes) -> tuple[Terms, bytes]:
    """Returns the terms without their first state, which no snapshot and no pause repeats, and that state."""
    message = ServiceTerms.FromString(form)
    first_state = message.first_state
    if not first_state:
        return decode_terms(form), b""
    message.ClearField("first_state")
    return decode_terms(message.SerializeToString()), first_state


def _switch_in(timeouts: Sequence[Timeout]) -> Switch | None:
    if len(timeouts) != 1 or not isinstance(timeouts[0], NewForm):
        return None
    message = ServiceTerms.FromString(timeouts[0].form)
    if message.paused:
        return Switch(Event.PAUSE, decode_terms(message.paused).name)
    if message.resumed:
        return Switch(Event.RESUME, decode_terms(message.resumed).name)
    return None
