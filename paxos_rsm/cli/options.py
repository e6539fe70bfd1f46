"""Shared by the commands: global options, types of values, and help in sections.

Global options may be given before or after the subcommand. So the root command writes them to :class:`GlobalOptions`,
and then the subcommand overrides them. Only the root reads environment variables, so options take precedence.

Every other option can also be set by ``PAXOS_RSM_<COMMAND>_<OPTION>``. Those of ``server`` can be set by
``PAXOS_RSM_<OPTION>``, which `paxos_rsm.config` reads.
"""

import inspect
import math
import os
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cache, wraps
from typing import TYPE_CHECKING, Any, TypeVar

import click

from paxos_rsm.cli.failures import MissingSubcommand
from paxos_rsm.cli.repeated_options import warn_of_dropped_values
from paxos_rsm.util.addresses import DEFAULT_ENDPOINT, DEFAULT_PORT, is_secure, parse_address, secure_url
from paxos_rsm.util.special_files import is_stream
from paxos_rsm.util.spelling import nearest
from paxos_rsm.util.text_files import listed, unquoted, user_path

if TYPE_CHECKING:
    from paxos_rsm.client.transport.credentials import Credentials

ENVIRONMENT_PREFIX = "PAXOS_RSM"

WRITE_OUT = ("simple", "json", "fields", "table")
TUNING_SECTION = "Tuning (the same on every member)"
GLOBAL_SECTION = "Global options"
NEW_LEASE_DIGITS = 14
"""Maximum hexadecimal digits in the ID of a new lease, without leading zeros."""

F = TypeVar("F", bound=Callable[..., Any])


@dataclass
class GlobalOptions:
    endpoints: tuple[str, ...] = (DEFAULT_ENDPOINT,)
    """Addresses as ``host:port`` or ``https://host:port``. Before :meth:`prepare_endpoints` also ``http://host:port``."""
    write_out: str | None = None
    """simple, json, fields or table. None: the command decides."""
    command_timeout_s: float = 5.0
    dial_timeout_s: float = 2.0
    debug: bool = False
    hex: bool = False
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    insecure_skip_tls_verify: bool = False
    insecure_transport: bool = True
    """Whether connections use no TLS if neither the scheme of the address nor another option asks for it."""
    user: str = ""
    """``name``, or ``name:password`` before :meth:`prepare_endpoints`."""
    password: str | None = field(default=None, repr=False)

    def prepare_endpoints(self) -> None:
        """Adds TLS, user and password to the endpoints. Asks for a missing password on a terminal."""
        tls_options, credentials = self.tls_options(), self._credentials()
        if not tls_options and credentials is None and not any("://" in each for each in self.endpoints):
            return
        from paxos_rsm.client.transport.endpoints import parse_endpoints
        from paxos_rsm.util.tls.tls import Tls

        tls = None
        if tls_options:
            files = self.ca_file, self.cert_file, self.key_file
            tls = Tls(*files, insecure_skip_verify=self.insecure_skip_tls_verify).for_client()
        # As with etcdctl, --insecure-skip-tls-verify alone changes only what https:// means.
        is_tls_for_all = tls_options.keys() != {"insecure_skip_tls_verify"}
        parsed = (
            parse_endpoints([each], tls if is_tls_for_all or is_secure(each) else None, credentials)[0]
            for each in self.endpoints
        )
        self.endpoints = tuple(dict.fromkeys(parsed))

    def _credentials(self) -> "Credentials | None":
        """Returns the login, if any. Takes a missing password from ``user:password``, or prompts for it."""
        if not self.user:
            return None
        if self.password is None:
            self.user, has_password, self.password = self.user.partition(":")
            if not has_password and not sys.stdin.isatty():
                raise click.UsageError(
                    f"the password of {self.user!r} is missing: set {ENVIRONMENT_PREFIX}_PASSWORD or give --password"
                )
            if not has_password:
                self.password = click.prompt("Password", hide_input=True, err=True)
        from paxos_rsm.client.transport.credentials import Credentials

        return Credentials(self.user, self.password)

    @property
    def urls(self) -> tuple[str, ...]:
        """The endpoints for another process, which gets the same :meth:`tls_options`."""
        if not self.tls_options():
            return tuple(map(str, self.endpoints))
        return tuple(each if "://" in each else f"http://{each}" for each in self.endpoints)

    def tls_options(self) -> dict[str, str | bool]:
        """Returns the settings for TLS that differ from their defaults, by name."""
        names = ("ca_file", "cert_file", "key_file", "insecure_skip_tls_verify", "insecure_transport")
        values = {name: getattr(self, name) for name in names}
        return {name: value for name, value in values.items() if value != getattr(GlobalOptions, name)}


# ---- types of values -------------------------------------------------------------------------------------


class Parsed(click.ParamType):  # type: ignore[type-arg]  # click 8.2 has no type arguments here
    """Converts text with ``parse``, which raises ValueError with a message for the user."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return self._parse(value) if isinstance(value, str) else value
        except ValueError as error:
            self.fail(str(error), param, ctx)


def parse_endpoints(text: str) -> tuple[str, ...]:
    """Parses comma-separated endpoints to ``host:port`` with their schemes, if they have one."""
    found = []
    for part in listed(text):
        address = parse_address(part, DEFAULT_PORT)
        scheme = "http://" if part.lower().startswith("http://") else ""
        found.append(secure_url(address) if is_secure(part) else scheme + address)
    if not found:
        raise ValueError("it is empty: give at least one host:port")
    return tuple(dict.fromkeys(found))


def parse_wait_s(text: str) -> float:
    """Parses ``0``, ``5``, ``500ms``, ``1h30m`` or ``2 days`` and returns seconds. Raises ValueError."""
    from paxos_rsm.util import units  # imports fractions, which few commands need

    return float(units.parse_duration_ms(text, "s", units.SPOKEN_DURATION_MS) / 1_000)


def parse_duration_s(text: str) -> float:
    """Like :func:`parse_wait_s`, but refuses zero."""
    if value := parse_wait_s(text):
        return value
    raise ValueError(f"{text!r}: a duration must be greater than zero")


def _without_months(text: str) -> str:
    if re.search(r"[\d. ]M(?![a-zA-Z])", text):
        raise ValueError(f"{text!r} is ambiguous: write m or min for minutes, and 30d instead of a month")
    return text


def parse_lease_id(text: str) -> int:
    """Parses a lease ID such as ``001d77aa9e38260f``, with or without ``0x``. 0 means no lease."""
    try:
        number = int(text, 16)
    except ValueError:
        raise ValueError(
            f"{text!r} is not a lease ID: give a hexadecimal number, as `lease list` prints it"
        ) from None
    if not 0 <= number < 2**63:
        is_decimal = text.isdecimal() and int(text) < 2**63
        hint = f". If it is the decimal number of -w json, write {int(text):x}" if is_decimal else ""
        raise ValueError(f"{text!r} is not a lease ID: it has more than 63 bits{hint}")
    # Too long for a new lease's ID in hexadecimal, but in range as a decimal number.
    if text.isdecimal() and len(str(int(text))) > NEW_LEASE_DIGITS and int(text) < 16**NEW_LEASE_DIGITS:
        click.echo(
            f"Warning: the lease ID {text} is read as hexadecimal. If it is the decimal number of -w json, write "
            f"{int(text):016x}, or add --hex there",
            err=True,
        )
    return number


DURATION = Parsed("duration", parse_duration_s)
INTERVAL = Parsed("duration", lambda text: parse_duration_s(_without_months(text)))
WAIT = Parsed("duration", lambda text: parse_wait_s(_without_months(text)))
LEASE_ID = Parsed("lease", parse_lease_id)


class WholeRange(click.IntRange):
    """A whole number within bounds. click's message for text would be "not a valid integer range".

    With a ``unit`` (``s`` or ``bytes``), it may also be written as a duration or a size.
    """

    name = "whole number"

    def __init__(self, min: int, max: int | None = None, unit: str = "") -> None:
        super().__init__(min, max)
        self._unit = unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if self._unit and isinstance(value, str) and not value.isdecimal():
            from paxos_rsm.util.units import parse_whole  # imports fractions, which few commands need

            try:
                value = parse_whole(value, self._unit)
            except ValueError as error:
                self.fail(str(error), param, ctx)
        number: int = super().convert(value, param, ctx)
        return number


class FiniteRange(click.FloatRange):
    """A number within bounds. click would accept "not a number", which is not below or above any bound."""

    name = "number"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        found: float = super().convert(value, param, ctx)
        if not math.isfinite(found):
            self.fail(f"{found} is not a finite number.", param, ctx)
        return found


FILE = Parsed("file", user_path)


class UserPath(click.Path):
    """A path, as :func:`user_path` reads it."""

    def __init__(self, **attributes: Any) -> None:
        from pathlib import Path  # few commands need it

        super().__init__(path_type=Path, **attributes)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = user_path(os.fsdecode(value))
        if not path:  # it would mean the current directory
            self.fail("it is empty: give a path", param, ctx)
        if not self.file_okay and not os.path.isdir(path) and (path == "-" or is_stream(path)):
            self.fail(f"{path} is a pipe or a device: give a directory", param, ctx)
        return super().convert(path, param, ctx)


def value_bytes(text: str | None, what: str = "the value") -> bytes:
    """Returns the bytes of an argument, or reads standard input to its end if there is none."""
    if text is not None:
        return os.fsencode(text)
    if sys.stdin.isatty():
        click.echo(f"reading {what} from standard input; end it with Ctrl-D", err=True)
    data = sys.stdin.buffer.read()
    if not data:
        raise click.UsageError(f"{what} is missing, and standard input is empty; write '' for an empty one")
    return data


# ---- commands and their help -----------------------------------------------------------------------------


class SectionOption(click.Option):
    """An option that the help shows under the heading ``section``. Strips quotes from its environment variable."""

    def __init__(self, *args: Any, section: str | None = None, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.section = section

    def resolve_envvar_value(self, ctx: click.Context) -> str | None:
        # The Option of click 8.2 turns a switch on for any text in its named variable, even "false".
        text = click.Parameter.resolve_envvar_value(self, ctx) or super().resolve_envvar_value(ctx)
        return unquoted(text or "") or None


class ListOption(SectionOption):
    """An option with a comma-separated list. If it is given several times, the lists are joined."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, multiple=True, **kwargs)

    def value_from_envvar(self, ctx: click.Context) -> Any:
        value = self.resolve_envvar_value(ctx)
        return value and [value]  # click would split it at blanks

    def type_cast_value(self, ctx: click.Context, value: Any) -> Any:
        return self.type(",".join(filter(None, dict.fromkeys(value))), self, ctx) if value else None


def _plain_flags(args: list[str], flags: set[str]) -> Iterator[str]:
    """Rewrites ``--flag=true`` as ``--flag``, and drops ``--flag=false``."""
    for arg in args:
        name, has_value, value = arg.partition("=")
        if not has_value or name not in flags:
            yield arg
            continue
        from paxos_rsm.util.units import SWITCHES  # imports fractions, which few commands need

        switch = SWITCHES.get(value.lower())
        if switch != 0:
            yield arg if switch is None else name


class SectionCommand(click.Command):
    """A command whose help is a docstring. The part from "Examples:" on follows all but the tuning options."""

    def __init__(
        self, name: str | None = None, *, help: str | None = None, epilog: str | None = None, **more: Any
    ) -> None:
        text, heading, examples = inspect.cleandoc(help or "").partition("Examples:\n")
        if heading:
            epilog = f"\b\n{heading}{examples}"  # \b keeps the line breaks of the first paragraph
        super().__init__(name, help=text, epilog=epilog, **more)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Accepts ``--flag=true`` and ``--flag=false``, too, as etcdctl does, and other words for them."""
        if ctx.allow_interspersed_args:
            flags = {name for each in self.params if getattr(each, "is_flag", False) for name in each.opts}
            end = args.index("--") if "--" in args else len(args)
            args = [*_plain_flags(args[:end], flags), *args[end:]]
        arguments = {f"--{each.name}": each for each in self.params if isinstance(each, click.Argument)}
        try:
            warn_of_dropped_values(ctx, args)
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if suggestion := OPTION_HINTS.get(error.option_name):
                hint = f"did you mean {suggestion!r}?"
            elif argument := arguments.get(error.option_name):
                hint = f"give {argument.human_readable_name} as an argument, without {error.option_name}"
            elif error.possibilities or not arguments:
                raise
            else:
                hint = f"an argument that starts with a dash needs -- before it: {ctx.command_path} --"
            raise click.UsageError(f"{error.format_message().rstrip('.')}; {hint}", ctx) from None
        except click.UsageError as error:
            takes_value = any(each.name == "value" for each in self.params)
            if not takes_value or "unexpected extra argument" not in error.message:
                raise
            raise click.UsageError(f"{error.message}; an argument with blanks needs quotes", ctx) from None

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self._format_sections(ctx, formatter, tuning=False)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_epilog(ctx, formatter)
        self._format_sections(ctx, formatter, tuning=True)

    def _format_sections(self, ctx: click.Context, formatter: click.HelpFormatter, *, tuning: bool) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Options": []}
        for param in self.get_params(ctx):
            record = param.get_help_record(ctx)
            # Only options: the help text describes the arguments.
            if record is not None and isinstance(param, click.Option):
                section = getattr(param, "section", None) or "Options"
                sections.setdefault(section, []).append(record)
        # Sorts the global options to the end.
        for section in sorted(sections, key=lambda name: name == GLOBAL_SECTION):
            if sections[section] and (section == TUNING_SECTION) == tuning:
                with formatter.section(section):
                    formatter.write_dl(sections[section])


OPTION_HINTS = {
    **dict.fromkeys(("-o", "--output", "--format"), "-w"),
    "--json": "-w json",
    **dict.fromkeys(("--host", "--server", "--port"), "--endpoints"),
}
"""Options that people know from other programs."""

COMMAND_HINTS = {
    **dict.fromkeys(("delete", "remove", "rm", "unset"), "del"),
    **dict.fromkeys(("set", "write", "store"), "put"),
    **dict.fromkeys(("read", "cat", "range"), "get"),
    **dict.fromkeys(("list", "keys", "scan"), "ls"),
    **dict.fromkeys(("start", "run", "serve"), "server"),
    **dict.fromkeys(("members", "nodes"), "member list"),
    **dict.fromkeys(("save", "dump"), "snapshot save"),
    **dict.fromkeys(("health", "ping"), "endpoint health"),
    **dict.fromkeys(("login", "passwd", "users"), "user"),
    **dict.fromkeys(("undo", "revert", "rollback"), "undelete"),
    "restore": "snapshot restore",
    "compact": "compaction",
    "subscribe": "watch",
    "transaction": "txn",
}
"""Commands that people know by other names. Similar spelling would suggest `elect` for `delete`."""


class HelpfulGroup(SectionCommand, click.Group):
    """A group of commands (``lease grant``). Suggests a similar name for a mistyped command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            raise MissingSubcommand(ctx.get_help(), ctx)  # click 8.1 would exit with 0
        return super().parse_args(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.format_commands(ctx, formatter)
        super().format_options(ctx, formatter)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        is_unknown = self.get_command(ctx, name) is None and not name.startswith("-")
        if is_unknown and not ctx.resilient_parsing:
            suggestion = COMMAND_HINTS.get(name.lower()) if ctx.parent is None else None
            suggestion = suggestion or nearest(name.lower(), self.list_commands(ctx))
            hint = f": did you mean {suggestion!r}?" if suggestion else ""
            raise click.UsageError(f"No such command {name!r}{hint}", ctx)
        return super().resolve_command(ctx, args)


def subcommand(
    name: str,
    group: click.Group | None = None,
    *,
    cls: type[click.Command] = SectionCommand,
    connects: bool = True,
    logs_in: bool = True,
    epilog: str | None = None,
) -> Callable[[Callable[..., Any]], click.Command]:
    """Makes a function a command of ``group`` or of the root, with the :func:`global_options`.

    The function gets the options as its first argument. Without ``logs_in``, the command calls no server, so it needs
    no password and no certificates. Without ``connects``, it has only ``--debug``, and the function gets no options.
    """

    def decorate(function: Callable[..., Any]) -> click.Command:
        @wraps(function)
        def with_settings(*args: Any, **kwargs: Any) -> Any:
            settings = click.get_current_context().ensure_object(GlobalOptions)
            if logs_in:
                settings.prepare_endpoints()
            return function(settings, *args, **kwargs)

        declare = click.command(name, cls=cls, epilog=epilog, params=[*global_options(connects=connects)])
        command = declare(with_settings if connects else function)
        if group is not None:
            group.add_command(command)
        return command

    return decorate


def command_group(name: str) -> Callable[[Callable[..., Any]], click.Group]:
    """Makes a function a group of commands. Global options may also be given after the group's name."""
    return click.group(name, cls=HelpfulGroup, params=[*global_options(connects=True)])


# ---- options ---------------------------------------------------------------------------------------------


def _store(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    """Writes a global option into the GlobalOptions if it was given to this command or group."""
    settings = ctx.ensure_object(GlobalOptions)
    if value is not None and param.name is not None:
        setattr(settings, param.name, value)


def option(flags: str, help: str, type: Any = None, **more: Any) -> Callable[[F], F]:
    """Declares an option as the help shows it, such as ``-k --keep N``. Without ``type``, it is a switch.

    ``name`` is that of the function's parameter if it differs from the flag. The help shows a default other than 0.
    """
    words, attributes = _declaration(flags, help, type, **more)
    return click.option(*words, cls=SectionOption, **attributes)


def _declaration(
    flags: str, help: str, type: Any = None, *, name: str = "", **more: Any
) -> tuple[list[str], dict[str, Any]]:
    """Converts the arguments of :func:`option` to the positional and keyword arguments of ``click.Option``."""
    words = flags.split()
    value = None if words[-1].startswith("-") else words.pop()
    if name:
        words.append(name)
    more.setdefault("show_default", bool(more.get("default")))
    if type is None:
        more["is_flag"] = True
    elif isinstance(type, Parsed) and type.name == DURATION.name:
        help = help.replace(".", " (in seconds, or with a unit).", 1)
    return words, {"type": type, "metavar": value, "help": help, **more}


@cache
def global_options(*, connects: bool = True, root: bool = False) -> tuple[click.Option, ...]:
    """Returns the global options, with environment variables for the root. Without ``connects``: only ``--debug``.

    All commands share them, because creating them for each command takes longer than parsing a command line.
    """

    def declare(flags: str, help: str, type: Any = None, **more: Any) -> click.Option:
        words, attributes = _declaration(flags, help, type, **more)
        long = next(word for word in words if word.startswith("--"))
        return (ListOption if long == "--endpoints" else SectionOption)(
            words,
            section=None if root else GLOBAL_SECTION,
            expose_value=False,
            callback=_store,
            default=None,
            envvar=f"{ENVIRONMENT_PREFIX}_{long[2:].replace('-', '_').upper()}" if root else None,
            allow_from_autoenv=False,
            show_envvar=root,
            **attributes,
        )

    debug = declare("--debug", "Print tracebacks.", hidden=True)
    if not connects:
        return (debug,)
    return (
        declare(
            "--endpoints",
            f"Comma-separated addresses of servers, with https:// for TLS. [default: {DEFAULT_ENDPOINT}]",
            Parsed("host:port,...", parse_endpoints),
        ),
        declare(
            "-w --write-out",
            "Output format. [default: depends on the command]",
            click.Choice(WRITE_OUT, case_sensitive=False),
        ),
        declare(
            "--hex",
            "Print IDs in hexadecimal. With -w simple or -w table, also print keys and values as \\x61\\x62.",
        ),
        declare(
            "--command-timeout",
            "Time limit for a command, including failover and retries. [default: 5s]",
            DURATION,
            name="command_timeout_s",
        ),
        declare(
            "--dial-timeout",
            "Time limit for connecting to a server. [default: 2s]",
            DURATION,
            name="dial_timeout_s",
        ),
        declare(
            "--cacert FILE", "CA certificates for verifying the servers. Enables TLS.", FILE, name="ca_file"
        ),
        declare("--cert FILE", "Client certificate. Enables TLS.", FILE, name="cert_file"),
        declare("--key FILE", "Private key of the client certificate.", FILE, name="key_file"),
        declare("--insecure-skip-tls-verify", "Accept any server certificate. For tests only."),
        declare(
            "--insecure-transport",
            "If false, use TLS for every address that does not start with http://. [default: true]",
            click.BOOL,
        ),
        declare(
            "--user NAME[:PASSWORD]", "User to log in as, if access control is enabled. [default: none]", str
        ),
        declare(
            "--password TEXT", "Password of the user. If omitted, you are prompted for it on a terminal.", str
        ),
        debug,
    )


consistency_option = option(
    "--consistency",
    "Read consistency: l (linearizable) or s (serializable: answered locally, possibly stale).",
    click.Choice(["l", "s"]),
    default="l",
)
