"""An application of three embedded servers that sends mail. In the folder that contains ``examples``, run::

    MEMBER=1 uvicorn examples.outbox.service:app --port 8001 &
    MEMBER=2 uvicorn examples.outbox.service:app --port 8002 &
    MEMBER=3 uvicorn examples.outbox.service:app --port 8003 &
    curl -X POST 'http://127.0.0.1:8002/messages?text=hello'    # the leader prints "sending 1 hello"

``apply`` only stores each message, and the leader sends it. A leader can die between sending a message and recording
that, so the receiver must ignore a repeated ID.
"""

import asyncio
import json
import logging

from paxos_rsm import Position, Server, SimpleMachine


class Outbox(SimpleMachine):
    def __init__(self) -> None:
        self.last_id = 0
        self.unsent: dict[str, str] = {}

    def apply(self, command: bytes, at: Position) -> bytes:
        verb, _, text = command.decode(errors="replace").partition(" ")
        if verb == "add":
            self.last_id += 1
            self.unsent[str(self.last_id)] = text
        elif verb == "sent":
            self.unsent.pop(text, None)
        return b"%d" % self.last_id

    def query(self, request: bytes) -> bytes:
        return b"%d unsent" % len(self.unsent)

    def dump(self) -> bytes:
        return json.dumps([self.last_id, self.unsent]).encode()

    def load(self, state: bytes) -> None:
        self.last_id, self.unsent = json.loads(state)


async def deliver(server: Server, outbox: Outbox) -> None:
    """Sends the stored messages whenever this member leads."""
    while True:
        try:
            while server.is_leader and outbox.unsent:
                message_id, text = next(iter(outbox.unsent.items()))
                print("sending", message_id, text, flush=True)  # await your mail service here
                await server.submit(f"sent {message_id}".encode())
        except Exception:
            logging.exception("delivery failed; retrying")
        await asyncio.sleep(0.5)
