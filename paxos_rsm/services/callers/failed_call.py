"""The errors that a FailoverChannel makes itself."""

from collections.abc import Callable
from typing import Any, NoReturn

import grpc


class FailedCall(grpc.aio.AioRpcError):
    """An error that is also a finished call and a finished future, like the errors of grpcio's blocking channels.

    ``grpc.intercept_channel`` hands an error to its interceptors in those roles, and then asks for its ``result``.
    """

    def result(self, timeout: float | None = None) -> NoReturn:
        raise self

    def exception(self, timeout: float | None = None) -> Exception:
        return self

    def traceback(self, timeout: float | None = None) -> Any:
        return self.__traceback__

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        callback(self)

    def done(self) -> bool:
        return True

    def running(self) -> bool:
        return False

    def cancel(self) -> bool:
        return False

    def cancelled(self) -> bool:
        return False

    def is_active(self) -> bool:
        return False


def failed_call(code: grpc.StatusCode, details: str, *trailers: tuple[str, str | bytes]) -> FailedCall:
    return FailedCall(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailers), details)
