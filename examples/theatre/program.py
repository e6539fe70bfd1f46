"""The theatre with Flask. Django and Celery likewise need only a client.

You can create the client in any module, even before a fork. The server starts at the client's first call, so a command
such as ``manage.py migrate`` does not start it.
"""

from flask import Flask, request
from theatre import Seats, server, tls

from paxos_rsm import Client

app = Flask(__name__)
seats = Client(server.endpoint, tls=tls, timeout_s=30).object(Seats)


@app.post("/seats/<int:seat>")
def book_seat(seat: int) -> str:
    seats.call(Seats.book, seat, request.form["guest"])
    return "booked"
