"""A service whose methods outside the log do what ordinary programs do, for members in other processes."""

import gc
import multiprocessing
import signal
import weakref

from tests.support.desk import Desk, Slip

_downloads = weakref.WeakSet()


class Download:
    def __init__(self):
        self.itself = self


class OrdinaryDesk(Desk):
    def One(self, request, context):
        """Returns the signal that has ended a worker process."""
        worker = multiprocessing.get_context("fork").Process(target=signal.pause)
        worker.start()
        worker.terminate()
        worker.join(request.number)
        worker.kill()
        worker.join()
        return Slip(number=-worker.exitcode)

    def Other(self, request, context):
        """Returns how many objects the earlier calls have left in cycles, and leaves some more."""
        left = len(_downloads)
        gc.collect(1)  # the next automatic collection is now far away
        _downloads.update(Download() for _ in range(2000))
        return Slip(number=left)
