"""The simulated network fails a run whose messages a real peer could not receive."""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.messages import Accept, CatchUpReply, Envelope, Forward, Promise
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.codec.messages import encode_message
from paxos_rsm.testing.protocol_sim import network
from tests.unit.testing.protocol_sim.helpers import broken, formed, quiet

BALLOT = Ballot(3, 11)


def send(simulation, message):
    """Sends a message from server 1 to server 2."""
    simulation.network.send(simulation.servers[1], [Envelope(simulation.servers[2].node, message)])


def test_an_encoding_that_loses_a_field_is_reported(monkeypatch):
    simulation = formed(encoded=True)
    message = Accept(BALLOT, 4, Batch(b"frames"), 2)
    send(simulation, message)
    monkeypatch.setattr(
        network, "encode_message", lambda _: encode_message(Accept(BALLOT, 4, message.entry, 0))
    )
    with broken("wire", "comes out of its wire format as Accept("):
        send(simulation, message)


@pytest.mark.parametrize(
    "message",
    [
        Forward((b"x" * 196, b"x" * 196, b"x" * 196, b"x" * 197)),
        Accept(BALLOT, 4, Batch(bytes(769)), 2),
        CatchUpReply(BALLOT, ((4, Batch(bytes(368))), (5, Batch(bytes(369)))), 5),
        Promise(BALLOT, 4, None, ((4, Ballot(1, 11), Batch(bytes(368))),), ((5, Batch(bytes(369))),)),
    ],
)
def test_a_message_that_is_too_large_for_a_peer_is_found(message):
    """Each message counts as 801 bytes. It fits with ``chunk_bytes_max=201``, but not with 200."""
    settings = replace(quiet()["settings"], entry_bytes_max=300, chunk_bytes_max=200)
    send(formed(settings=replace(settings, chunk_bytes_max=201)), message)
    simulation = formed(settings=settings)
    with broken("wire", f"n1 sends a {type(message).__name__} of about 801 bytes"):
        send(simulation, message)
