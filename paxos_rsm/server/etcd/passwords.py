"""Hashes and compares passwords with bcrypt, in a thread, because it takes a good part of a second."""

import asyncio
import hmac
import secrets
from collections import deque
from types import ModuleType

from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.util.tasks import start_task

BYTES_MAX = 72
"""Maximum size of a new password. A login ignores further bytes, because etcd 3.4 hashed longer ones that way."""
WRONG_MAX = 8
"""Maximum number of wrong passwords that are remembered for one hash."""


def _bcrypt() -> ModuleType:
    try:
        import bcrypt
    except ImportError:
        raise StatusError(
            StatusCode.FAILED_PRECONDITION,
            "paxos_rsm: this server cannot check passwords; install the extra package: "
            "pip install 'paxos_rsm[auth]'",
        ) from None
    return bcrypt


async def hashed(password: str, cost: int) -> str:
    """Hashes a password with ``2**cost`` rounds. Raises StatusError if the password is too long."""
    data = password.encode()
    if len(data) > BYTES_MAX:
        raise StatusError(StatusCode.UNKNOWN, f"bcrypt: password length exceeds {BYTES_MAX} bytes")
    bcrypt = _bcrypt()
    password_hash: bytes = await asyncio.to_thread(lambda: bcrypt.hashpw(data, bcrypt.gensalt(cost)))
    return password_hash.decode()


async def matches(password: str, password_hash: bytes) -> bool:
    """Whether a password has this hash. An empty hash matches none."""
    data = password.encode()[:BYTES_MAX]
    if not password_hash:
        return False
    bcrypt = _bcrypt()
    return bool(await asyncio.to_thread(bcrypt.checkpw, data, password_hash))


class PasswordCheck:
    """Compares passwords with one hash and remembers the results, so that all clients of a user cost one comparison.

    Invariants:

    - Passwords are kept only as digests with a random key. Wrong ones never evict the right one.
    - Callers take turns, even for a remembered result, and a comparison keeps its turn if its caller leaves. Otherwise
      the lack of a quick answer would reveal a wrong guess without the cost of bcrypt.
    """

    def __init__(self, password_hash: bytes) -> None:
        self._password_hash = password_hash
        self._key = secrets.token_bytes(32)
        self._right = b""
        self._wrong: deque[bytes] = deque(maxlen=WRONG_MAX)
        self._turn = asyncio.Lock()

    async def matches(self, password: str) -> bool:
        digest = hmac.digest(self._key, password.encode()[:BYTES_MAX], "sha256")
        await self._turn.acquire()
        is_right = hmac.compare_digest(digest, self._right)
        if is_right or digest in self._wrong:
            self._turn.release()
            return is_right
        comparison = start_task(matches(password, self._password_hash))
        comparison.add_done_callback(lambda done: self._end_turn(digest, done))
        return await asyncio.shield(comparison)

    def _end_turn(self, digest: bytes, comparison: "asyncio.Task[bool]") -> None:
        """Remembers the result of a comparison, if it has one, and admits the next caller."""
        if not comparison.cancelled() and comparison.exception() is None:
            if comparison.result():
                self._right = digest
            else:
                self._wrong.append(digest)
        self._turn.release()
