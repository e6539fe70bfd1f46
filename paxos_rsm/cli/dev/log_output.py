"""Chooses the log records that ``paxos-rsm dev`` shows: all of the user's, but few of the server's.

A pause in a debugger would otherwise cause many warnings about a slow server.
"""

import logging
from typing import Any

from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.services.tasks import attempt
from paxos_rsm.util.tracebacks import users_traceback

SERVICE_LOGGERS = (
    "paxos_rsm.services.machine",
    "paxos_rsm.services.messages.calls",
    "paxos_rsm.services.port.grpc_port",
)
"""They warn of mistakes in a service."""
REPORTING_LOGGERS = ("paxos_rsm.services.machine.dispatch", "paxos_rsm.services.machine.steps")
"""They log the exceptions of calls."""
QUERY_CHECK_LOGGER = "paxos_rsm.services.machine.query_check"
UNDO_LOGGER = "paxos_rsm.services.machine.undo"
UNREPLICATED_LOGGERS = ("paxos_rsm.services.unreplicated.run", "paxos_rsm.services.unreplicated.callbacks")
OPERATORS_LOGGERS = ("paxos_rsm.slot_log", "paxos_rsm.server.app")
"""They report a fatal error with advice for operators. The worker reports it in its own words."""

ATTEMPT_ERRORS: dict[tuple[bytes, int], BaseException] = {}
"""The exceptions of attempts, by the call's ID and the attempt's number, until their outcomes are printed."""


def set_up_logging(machine_name: str) -> None:
    """Call it after the user's code is imported, so that the user's own settings win."""
    _show_users_records(machine_name)
    _show_servers_errors()
    for name in SERVICE_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    for name in REPORTING_LOGGERS:
        logging.getLogger(name).addFilter(_has_no_traceback)
    logging.getLogger(QUERY_CHECK_LOGGER).disabled = True  # the reporter warns of such a query
    logging.getLogger(UNDO_LOGGER).setLevel(logging.ERROR)  # only an undo that has not worked
    for name in UNREPLICATED_LOGGERS:
        logging.getLogger(name).addFilter(_say_traceback_instead)
    attempt.log.setLevel(logging.WARNING)
    attempt.log.addFilter(_keep_error_instead)


def _show_users_records(machine_name: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")
    module = machine_name.partition(":")[0]
    package_logger = logging.getLogger(module.partition(".")[0])
    if package_logger.level == logging.NOTSET:
        package_logger.setLevel(logging.DEBUG)


def _show_servers_errors() -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("warning: %(message)s"))
    handler.addFilter(_is_for_developers)
    logger = logging.getLogger("paxos_rsm")
    logger.handlers = [handler]
    logger.propagate = False
    logger.setLevel(logging.ERROR)


def _is_for_developers(record: logging.LogRecord) -> bool:
    return not record.name.startswith(OPERATORS_LOGGERS)


def _has_no_traceback(record: logging.LogRecord) -> bool:
    """Drops the traceback of a command or a query, because the reporter prints it below the line of its call."""
    return not record.exc_info


def _keep_error_instead(record: logging.LogRecord) -> bool:
    """Takes the exception from the record of a failed attempt, because its outcome has only the class."""
    if record.msg != attempt.FAILED:
        return True
    arguments: Any = record.args
    number, _, call_id, _, error = arguments
    ATTEMPT_ERRORS[call_id.bytes, number] = error
    return False


def _say_traceback_instead(record: logging.LogRecord) -> bool:
    """Prints the exception of a method with ``@not_replicated`` with only the user's frames, and drops the record."""
    error = record.exc_info[1] if record.exc_info else None
    if error is None:
        return True
    message = record.getMessage().removeprefix("/")  # it begins with the method's path
    say(message, *users_traceback(error))
    return False
