"""The replicated objects of the bank, in three releases. Their commands and initial values are not deterministic.

Each change stores new random bytes, and each answer shows the state before and after the call. So the answers of an
account must form one chain. An effect that is lost, repeated, or applied to another state breaks that chain.

This module imports only the public API, so that servers of earlier versions can run a copy of it.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from random import Random
from typing import Literal, NamedTuple
from zlib import crc32

from paxos_rsm.objects import Leased, Replicated, Retired, command, query

SMALL_BYTES = 8
LOAN_S = 0.5
"""Seconds after which a loan is repaid."""


class Outside:
    """What the accounts of a process use besides their state. Each simulation sets all of it."""

    def __init__(self) -> None:
        self.random = Random()
        seal = self.random.randbytes(SMALL_BYTES)
        self.draw_seal: Callable[[], bytes] = lambda: seal
        """Returns an account's initial value. It differs only between processes, or a folder would refuse the class."""
        self.vault_bytes = 100_000
        """Size of each initial value of the vault."""
        self.on_run: Callable[[str], None] = lambda tag: None
        """Called whenever a posting runs, even if its effect is discarded."""


OUTSIDE = Outside()


class Posting(NamedTuple):
    """The argument of a call."""

    account: str
    tag: str
    """Unique in a run."""
    coins: int
    """The amount to add. A posting of 0 is not booked."""
    note_bytes: int = SMALL_BYTES
    loan: Literal["", "after", "at", "lease"] = ""
    """If set, the account takes on a random debt, which this kind of timer repays."""
    fails: Literal["", "overdrawn", "always"] = ""
    is_traced: bool = False
    """Whether the second release adds the posting to its new attribute."""


class Balance(NamedTuple):
    changes: int = 0
    coins: int = 0
    checksum: int = 0
    """Of the latest note."""


class Receipt(NamedTuple):
    """The answer to a call."""

    before: Balance
    after: Balance
    now: datetime
    seals: tuple[int, ...]
    """Checksums of the initial values that the call has seen."""
    lease: int


class Overdrawn(Exception):
    """Its argument is the Balance before the call."""


class Account(Replicated):
    coins: int = 0
    booked: list[str]
    note: bytes = b""
    owed: int = 0
    """The sum of the arguments of all pending timers."""
    seal: bytes

    def __init__(self) -> None:
        self.seal = self._draw_seal()

    def _draw_seal(self) -> bytes:
        return OUTSIDE.draw_seal()

    @command(raises=Overdrawn)
    def post(self, posting: Posting) -> Receipt:
        """Books a posting. It fails only at the end, so that there are changes to undo."""
        OUTSIDE.on_run(posting.tag)
        before = self.balance()
        if posting.coins:
            self.coins += posting.coins
            self.booked.append(posting.tag)
            self.note = OUTSIDE.random.randbytes(posting.note_bytes)
        lease = self._borrow(posting) if posting.loan else 0
        seals = crc32(self.seal), *self._trace(posting)
        if posting.fails == "always":
            raise RuntimeError("this posting fails on purpose")
        if posting.fails and self.coins < 0:
            raise Overdrawn(before)
        return Receipt(before, self.balance(), self.now, seals, lease)

    def _borrow(self, posting: Posting) -> int:
        """Takes on a debt. Returns the ID of its lease, or 0."""
        amount = OUTSIDE.random.randint(1, 1 << 30)
        if posting.loan == "lease":
            return self.rent(amount).id
        self.owed += amount
        if posting.loan == "after":
            self.after(LOAN_S, self._repay, amount)
        else:
            self.at(self.now + timedelta(seconds=LOAN_S), self._repay, amount)
        return 0

    @command
    def rent(self, amount: int) -> Leased:
        self.owed += amount
        return self.lease(LOAN_S, self._repay, amount)

    def _trace(self, posting: Posting) -> tuple[int, ...]:
        """Records a posting in the attributes of later releases. Returns the checksums of their initial values."""
        return ()

    @command
    def _repay(self, amount: int) -> None:
        self.owed -= amount

    @query
    def balance(self) -> Balance:
        return Balance(len(self.booked), self.coins, crc32(self.note))

    @query
    def statement(self) -> tuple[list[str], int]:
        """Returns the tags of all booked postings, and the coins."""
        return self.booked, self.coins

    @query
    def debt(self) -> int:
        return self.owed


class TracedAccount(Account):
    traces: dict[str, bytes]

    def __init__(self) -> None:
        super().__init__()
        self.traces = {"": self._draw_seal()}

    def _trace(self, posting: Posting) -> tuple[int, ...]:
        if not posting.is_traced:
            return ()
        self.traces[posting.tag] = b""
        return (crc32(self.traces[""]),)


class RolledBackAccount(Account):
    old = Retired("traces")


class Vault(Account):
    """An account whose initial values may be large."""

    def _draw_seal(self) -> bytes:
        return OUTSIDE.random.randbytes(OUTSIDE.vault_bytes)


class TracedVault(Vault, TracedAccount):
    pass


class RolledBackVault(Vault, RolledBackAccount):
    pass


VAULT, FOLDER = "vault", "accounts/"
ACCOUNTS = (VAULT, f"{FOLDER}a", f"{FOLDER}b")

FIRST: dict[str, type[Account]] = {VAULT: Vault, FOLDER: Account}
TRACED: dict[str, type[Account]] = {VAULT: TracedVault, FOLDER: TracedAccount}
ROLLED_BACK: dict[str, type[Account]] = {VAULT: RolledBackVault, FOLDER: RolledBackAccount}
"""The objects of the three releases."""
