"""The base class of ``World``: the event loop, network and timeline that all parts of a simulated world share."""

import asyncio
from collections.abc import Iterable
from random import Random

from paxos_rsm.net.tls.tls import Tls
from paxos_rsm.testing.engine.machine import EPOCH_S
from paxos_rsm.testing.world.event_log import Timeline
from paxos_rsm.testing.world.sockets import WorldLoop


class WorldBase:
    def __init__(self, loop: WorldLoop, rng: Random, seed: int) -> None:
        self.loop = loop
        self.network = loop.network
        self.seed = seed
        self.random = rng
        """Random numbers for the program, drawn from the seed."""
        self.failed: asyncio.Future[None] = loop.create_future()
        """Receives the exception of a server that has failed."""
        self.events = Timeline(loop.network)

    def certificate(
        self,
        name: str,
        hosts: Iterable[str] = (),
        *,
        authority: str = "ca",
        days: float = 365,
        file: str | None = None,
    ) -> Tls:
        """Makes a simulated certificate with the common name ``name``. Returns settings that use it and trust ``ca``.

        :param hosts: the host names and addresses for which the certificate is valid.
        :param authority: the name of the CA that signs it. Pass another name to get an untrusted certificate.
        :param days: simulated days until it expires.
        :param file: its file, by default ``NAME.crt``. An existing file is replaced, and new connections use the new
            certificate.
        """
        now_s = EPOCH_S + self.loop.now
        return self.loop.certificates.issue(name, hosts, authority, days, file or f"{name}.crt", now_s)

    def note(self, who: str, what: str) -> None:
        """Adds an event to the timeline, which is shown if the program fails."""
        self.events.note(who, what)

    @property
    def now(self) -> float:
        """Simulated seconds since the start."""
        return self.events.now

    @property
    def timeline(self) -> list[str]:
        """The events of this run as lines of text, including those from :meth:`note`."""
        return self.events.lines

    def fail(self, error: BaseException) -> None:
        """Ends the program with this error."""
        if not self.failed.done():
            self.failed.set_exception(error)
