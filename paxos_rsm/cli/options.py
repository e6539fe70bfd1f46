"""The global options, and the decorators that declare commands and their options.

Global options may be given before or after the subcommand. So the root command writes them to :class:`GlobalOptions`,
and then the subcommand overrides them. Only the root reads environment variables, so options take precedence.

Every other option can also be set by ``PAXOS_RSM_<COMMAND>_<OPTION>``. Those of ``server`` can be set by
``PAXOS_RSM_<OPTION>``, which `paxos_rsm.config` reads.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache, wraps
from typing import TYPE_CHECKING, Any, TypeVar

import click

from paxos_rsm.cli.usage import GLOBAL_SECTION, HelpfulGroup, ListOption, SectionCommand, SectionOption
from paxos_rsm.cli.value_types import DURATION, FILE, Parsed, parse_endpoints
from paxos_rsm.net.addresses import DEFAULT_ENDPOINT, is_secure

if TYPE_CHECKING:
    from paxos_rsm.client.transport.credentials import Credentials

ENVIRONMENT_PREFIX = "PAXOS_RSM"

WRITE_OUT = ("simple", "json", "fields", "table")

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
        from paxos_rsm.net.tls.tls import Tls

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
