"""A distant network on one machine: a TUN device that returns each packet later, or loses it.

The network is a new namespace without a route to any other. A packet to ``FAR`` returns with its two addresses
exchanged, so it arrives at ``NEAR``. The checksums stay valid. Other loopback addresses have no delay.
"""

import ctypes
import fcntl
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

__all__ = ["FAR", "NEAR", "DelayLine", "DistantNetwork"]

NEAR, FAR = "127.1.0.1", "127.1.0.2"
DEVICE = "distance"
PACKET_BYTES = 1_500
"""Maximum bytes of a packet, as on the internet. The effect of loss depends on it."""
SHORTCUT_PACKET_BYTES = 65_000
"""Maximum bytes of a packet during a shortcut. Large packets save processor time."""
QUEUE_PACKETS = 30_000
"""Packets that the kernel queues for the device. A short queue would add loss on a busy machine."""
BATCH_PACKETS = 64
"""Maximum packets that are read before the due ones are delivered."""

CLONE_NEWNET, TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x40000000, 0x400454CA, 0x1, 0x1000


class DelayLine:
    """Keeps IPv4 packets in order for half a round trip, and loses the share ``loss`` of them."""

    def __init__(self, round_trip_ms: float, loss: float) -> None:
        self.delay_s = round_trip_ms / 2_000
        self.loss = loss
        self.delivered_bytes = 0
        self._random = random.Random()
        self._in_flight: deque[tuple[float, bytes]] = deque()

    def send(self, packet: bytes, now_s: float) -> None:
        if packet[0] >> 4 == 4 and self._random.random() >= self.loss:
            source, destination = packet[12:16], packet[16:20]
            self._in_flight.append((now_s + self.delay_s, packet[:12] + destination + source + packet[20:]))

    def arrivals(self, now_s: float) -> Iterator[bytes]:
        while self._in_flight and self._in_flight[0][0] <= now_s:
            _, packet = self._in_flight.popleft()
            self.delivered_bytes += len(packet)
            yield packet

    def pause_s(self, now_s: float) -> float | None:
        """Returns the time until the next arrival, or None if no packet is in flight."""
        return max(0.0, self._in_flight[0][0] - now_s) if self._in_flight else None


class DistantNetwork:
    """Moves the calling thread, and all that it starts later, to a new network. Raises OSError without root."""

    def __init__(self, line: DelayLine) -> None:
        self.line = line
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "cannot make a network namespace; run this as root")
        self._device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
        Path(f"/proc/sys/net/ipv4/conf/{DEVICE}/route_localnet").write_text("1", encoding="ascii")
        _ip("link set lo up")
        # By default, all loopback addresses are local, and FAR would never reach the device.
        _ip("address delete 127.0.0.1/8 dev lo")
        _ip("address add 127.0.0.1/32 dev lo")
        _ip(f"address add {NEAR}/24 scope global dev {DEVICE}")
        _ip(f"link set {DEVICE} mtu {PACKET_BYTES} txqueuelen {QUEUE_PACKETS} up")
        threading.Thread(target=self._carry, daemon=True).start()

    @contextmanager
    def shortcut(self) -> Iterator[None]:
        """Turns off delay and loss during a ``with`` block."""
        line = self.line
        self.line = DelayLine(0, 0)
        _ip(f"link set {DEVICE} mtu {SHORTCUT_PACKET_BYTES}")
        try:
            yield
        finally:
            _ip(f"link set {DEVICE} mtu {PACKET_BYTES}")
            self.line = line

    def _carry(self) -> None:
        while True:
            select.select([self._device], [], [], self.line.pause_s(time.monotonic()))
            line = self.line
            with suppress(BlockingIOError):
                for _ in range(BATCH_PACKETS):
                    line.send(os.read(self._device, SHORTCUT_PACKET_BYTES), time.monotonic())
            for packet in line.arrivals(time.monotonic()):
                os.write(self._device, packet)


def _ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)
