"""The state of a web application, and the server that the workers of each machine share.

``api.py`` uses them with FastAPI, and ``program.py`` with Flask. To try one on a single machine, run in this folder::

    uvicorn api:app --workers 2
    gunicorn program:app --workers 2

On three machines, each also needs the settings in ``theatre.env``. ``theatre.service`` is their systemd unit.
"""

from paxos_rsm import Replicated, SharedServer, Tls, command
from paxos_rsm.config import load_config


class Taken(Exception):
    """Another guest has the seat."""


class Seats(Replicated):
    guests: dict[int, str]

    @command(raises=Taken)
    def book(self, seat: int, guest: str) -> None:
        if self.guests.setdefault(seat, guest) != guest:
            raise Taken


server = SharedServer(load_config({"machine": "theatre:Seats"}))
config = server.config
tls = Tls(config.trusted_ca_file, config.cert_file, config.key_file) if config.cert_file else None
"""The workers use their machine's certificate too."""
