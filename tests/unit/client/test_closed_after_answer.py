"""A signal handler may close a client at any moment of a blocking call."""

from paxos_rsm import Client
from paxos_rsm.client.background import _ThreadCall


def test_an_answer_that_came_before_the_client_was_closed_is_returned():
    client, call = Client("127.0.0.1:1"), _ThreadCall(lambda: 7, None, is_plain=True)
    ended, interruptions = call.ended, [client.close]

    class LateWait:
        """A wait that times out just before the answer, and is followed by the handler."""

        locked, release = ended.locked, ended.release

        def acquire(self, timeout):
            if not interruptions:
                return ended.acquire(timeout=timeout)
            with ended:
                interruptions.pop()()
            return False

    call.ended = LateWait()
    assert client._background._wait_for(call) == 7
