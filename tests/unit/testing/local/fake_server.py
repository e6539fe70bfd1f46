"""A process that replaces ``paxos-rsm server``: it accepts its flags, answers Status, and ends on SIGTERM.

It writes the frames of its answer by hand. The import of gRPC would take most of the time of many tests.

Environment: FAKE_LEADER is the name of the server that reports itself as leader (n1 by default, empty for none).
FAKE_EXIT makes it end at once with this code. With FAKE_DEAF it ignores SIGTERM.
"""

import os
import select
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path

from paxos_rsm.util.varint import length_prefix, varint

DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS = 1, 4


def flag(name):
    return sys.argv[sys.argv.index(f"--{name}") + 1]


def message(fields):
    """Encodes a message of protobuf from its fields by number."""
    parts = []
    for number, value in fields.items():
        if isinstance(value, int):
            parts += (varint(number << 3), varint(value))
        else:
            parts += (length_prefix(number, len(value)), value)
    return b"".join(parts)


def status(request):
    """Returns a StatusResponse."""
    own, leader = flag("name"), os.environ.get("FAKE_LEADER", "n1")
    role = b"leader" if own == leader else b"follower"
    digest = b"\x00\xff" if request else b""
    ballot = message({1: 7, 2: 1})
    return message(
        {2: own.encode(), 3: int(own[1:]), 7: role, 8: leader.encode(), 9: ballot, 11: 12, 18: digest}
    )


def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream + payload


def header(name, value):
    return bytes((0, len(name))) + name + bytes((len(value),)) + value


def answer(connection):
    """Answers the only call on a connection."""
    # A client that has given up meanwhile has closed the connection.
    with suppress(ConnectionError), connection, connection.makefile("rb") as received:
        connection.sendall(frame(SETTINGS, 0, bytes(4), b""))
        received.read(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
        while head := received.read(9):
            payload, stream = received.read(int.from_bytes(head[:3])), head[5:]
            if head[3] == DATA and head[4] & END_STREAM:
                answered = status(payload[5:])
                head = b"\x88" + header(b"content-type", b"application/grpc")
                connection.sendall(
                    frame(HEADERS, END_HEADERS, stream, head)
                    + frame(DATA, 0, stream, b"\0" + len(answered).to_bytes(4) + answered)
                    + frame(HEADERS, END_HEADERS | END_STREAM, stream, header(b"grpc-status", b"0"))
                )


def say(*words):
    sys.stdout.write(" ".join(words) + "\n")
    sys.stdout.flush()


def main():
    say("flags", *sys.argv[1:])
    say("greeting", os.environ.get("GREETING", "none"))
    if "FAKE_EXIT" in os.environ:
        say("cannot start: told so")
        sys.exit(int(os.environ["FAKE_EXIT"]))
    Path(flag("data-dir")).mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.SIG_IGN if "FAKE_DEAF" in os.environ else lambda *_: sys.exit())
    woken, wake = os.pipe()  # `select` does not return if the signal comes right before it
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake)
    port = int(flag("listen-client-urls").rpartition(":")[2])
    try:
        with socket.create_server(("127.0.0.1", port)) as listener:
            while True:
                ready = select.select([0, listener, woken], [], [])[0]
                if listener in ready:
                    answer(listener.accept()[0])
                elif 0 in ready and not os.read(0, 4096):  # the owner has ended
                    return
    finally:
        say("ended in order")


if __name__ == "__main__":
    main()
