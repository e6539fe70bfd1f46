"""Writes the reference pages of settings, commands and metrics from the code: ``python -m tools.references``.

Only the text after the marker of each page is replaced.
"""

import asyncio
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import click

from paxos_rsm.cli.app import cli
from paxos_rsm.cli.usage import GLOBAL_SECTION
from paxos_rsm.config import OPTIONS, Option
from paxos_rsm.config.etcd_flags import summary
from paxos_rsm.testing import InProcessCluster

FOLDER = Path(__file__).resolve().parent.parent / "docs/reference"
MARKER = "<!-- The rest of this page is generated: python -m tools.references -->"

COMMON_SETTINGS = (
    "name",
    "data-dir",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-token",
    "initial-cluster-state",
    "machine",
    "listen-service-urls",
    "listen-metrics-urls",
    "log-level",
    "log-format",
    "quota-backend-bytes",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "peer-cert-file",
    "peer-key-file",
    "peer-trusted-ca-file",
    "service-trusted-ca-file",
    "insecure",
)
"""The flags that the page of settings lists first. All others count as rarely needed."""


def escaped(text: str) -> str:
    """Returns plain text as Markdown, with flags as code."""
    parts = re.split(r"(`[^`]+`|(?<![\w-])--[a-z][\w-]*(?:\.[a-z]+)?)", " ".join(text.split()))
    parts[::2] = [re.sub(r"([*\\]|(?<=\] )\[)", r"\\\1", part).replace("<", "&lt;") for part in parts[::2]]
    parts[1::2] = [f"`{part.strip('`')}`" for part in parts[1::2]]
    return "".join(parts)


def table(heading: str, rows: Iterable[Sequence[str]]) -> str:
    # Markdown dialects disagree about a bar inside code in a cell, so it stands between two pieces of code.
    cells = (
        [re.sub(r"`[^`]+`", lambda code: code[0].replace("|", "`|`"), cell) for cell in row] for row in rows
    )
    lines = (" | ".join(cell.replace("|", "\\|") for cell in row) for row in cells)
    return "\n".join(f"| {line} |" for line in (heading, re.sub(r"\w+", "---", heading), *lines))


def flags_of(context: click.Context) -> Iterator[tuple[str, str]]:
    """Yields the flags of a command with their help. Settings and global options are listed elsewhere."""
    settings = {f"--{option.flag}" for option in OPTIONS} if context.info_name == "server" else set()
    for each in context.command.params:
        is_global = context.parent is not None and getattr(each, "section", None) == GLOBAL_SECTION
        is_listed = isinstance(each, click.Option) and not is_global and each.opts[0] not in settings
        if is_listed and (record := each.get_help_record(context)):
            yield f"`{record[0]}`", escaped(record[1])


def setting(option: Option) -> tuple[str, str, str]:
    default = ",".join(option.default) if isinstance(option.default, tuple) else option.default
    if option.kind is bool:
        default = "true" if default else None
    return f"`--{option.flag}`", "" if default in (None, "") else f"`{default}`", escaped(option.description)


def settings() -> Iterator[str]:
    heading = "flag | default | meaning"
    by_flag = {option.flag: option for option in OPTIONS}
    common = [by_flag[flag] for flag in COMMON_SETTINGS]
    rare = [option for option in OPTIONS if option.flag not in COMMON_SETTINGS]
    yield "## The server"
    yield table(heading, (setting(option) for option in common if not (option.tuning or option.tls)))
    yield "## The store"
    yield "All members should have the same values."
    yield table(heading, (setting(option) for option in common if option.tuning))
    yield "## TLS"
    yield "[The TLS page](../operate/security.md) shows how to use them."
    yield table(heading, (setting(option) for option in common if option.tls))
    yield "## Rarely needed settings"
    yield "### General"
    yield table(heading, (setting(option) for option in rare if not (option.tuning or option.tls)))
    yield "### TLS details"
    yield "A switch needs no value: `--auto-tls`."
    yield table(heading, (setting(option) for option in rare if option.tls))
    yield "### Times, sizes and limits"
    yield "All members should have the same values."
    yield table(heading, (setting(option) for option in rare if option.tuning))
    yield "## Flags that are not settings"
    yield "A configuration file cannot contain these flags."
    server = cli.get_command(click.Context(cli), "server") or cli
    yield table("flag | meaning", flags_of(click.Context(server, click.Context(cli), "server")))
    yield "## Other flags of etcd"
    yield table("flag | here", ((escaped(", ".join(names)), escaped(effect)) for names, effect in summary()))


def commands(command: click.Command = cli, parent: click.Context | None = None) -> Iterator[str]:
    context = click.Context(
        command, parent, command.name if parent else "paxos-rsm", **command.context_settings
    )
    path = " ".join(word for word in context.command_path.split() if word.islower())
    yield f"{'#' * max(2, len(path.split()))} {path}"
    usage = " ".join(command.collect_usage_pieces(context))
    yield f"```text\n{path} {usage.replace('[COMMAND] [ARGS]', 'COMMAND [ARGS]')}\n```"  # as in every version of click
    flags = list(flags_of(context))
    for text, after in ((command.help, flags), (command.epilog, [])):
        for paragraph in filter(None, (text or "").strip().split("\n\n")):
            yield f"```text{paragraph[1:]}\n```" if paragraph.startswith("\b") else escaped(paragraph)
        if after:
            yield table("flag | meaning", after)
    if isinstance(command, click.Group):
        for below in filter(
            None, (command.get_command(context, name) for name in command.list_commands(context))
        ):
            yield from commands(below, context)


def metrics() -> Iterator[str]:
    def get(endpoint: str) -> str:
        with closing(HTTPConnection(endpoint)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()

    async def scrape() -> str:
        async with InProcessCluster(1) as cluster, asyncio.timeout(60):
            text = ""
            while "etcd_server_quota_backend_bytes" not in text:  # appears when the leader has set the quota
                text = await asyncio.to_thread(get, cluster["n1"].endpoint)
            return text

    found = sorted(re.findall(r"^# HELP (\S+) (.*)\n# TYPE \1 (\w+)", asyncio.run(scrape()), re.MULTILINE))
    for title, prefix in (
        ("Metrics of paxos_rsm", "paxos_rsm_"),
        ("Metrics with etcd's names", ("etcd_", "grpc_")),
    ):
        rows = ((f"`{name}`", kind, escaped(text)) for name, text, kind in found if name.startswith(prefix))
        yield from (f"## {title}", table("name | type | meaning", rows))


PAGES = {"settings.md": settings, "commands.md": commands, "metrics.md": metrics}


def page(name: str) -> str:
    """Returns the text that a page should have."""
    introduction = (FOLDER / name).read_text(encoding="utf-8").partition(MARKER)[0]
    return introduction + "\n\n".join([MARKER, *PAGES[name]()]) + "\n"


if __name__ == "__main__":
    for name in PAGES:
        (FOLDER / name).write_text(page(name), encoding="utf-8")
