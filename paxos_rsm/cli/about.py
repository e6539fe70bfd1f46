"""``help``, ``version`` and ``completion``: commands about the command line itself."""

import click
from click.shell_completion import get_completion_class

from paxos_rsm.cli.app import Root
from paxos_rsm.cli.options import subcommand
from paxos_rsm.cli.quick import version_line
from paxos_rsm.cli.usage import SectionCommand
from paxos_rsm.util.os import system


@click.command("help", cls=SectionCommand)
@click.argument("words", nargs=-1, metavar="[COMMAND]...")
@click.option("--all", "in_full", is_flag=True, help="List all commands, global options and exit codes.")
@click.pass_context
def help_(ctx: click.Context, words: tuple[str, ...], in_full: bool) -> None:
    """Show the help of a command.

    Examples:
      paxos-rsm help --all
      paxos-rsm help lease grant
    """
    context = ctx.find_root()
    for word in words:
        if not isinstance(context.command, click.Group):
            raise click.UsageError(f"{context.command_path} has no subcommands", context)
        name, command, _ = context.command.resolve_command(context, [word, "--help"])
        if command is not None:
            context = click.Context(command, parent=context, info_name=name)
    if in_full and isinstance(context.command, Root):
        click.echo(context.command.get_full_help(context))
    else:
        click.echo(context.get_help())


@click.command("version", cls=SectionCommand)
def version() -> None:
    """Show the version.

    Examples:
      paxos-rsm version
      paxos-rsm --version
    """
    click.echo(version_line(), nl=False)


@subcommand("completion", connects=False)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the completion script for SHELL.

    Examples:
      bash:  paxos-rsm completion bash > ~/.local/share/bash-completion/completions/paxos-rsm
      zsh:   paxos-rsm completion zsh > ~/.zfunc/_paxos-rsm      (with ~/.zfunc in fpath, before compinit)
      fish:  paxos-rsm completion fish > ~/.config/fish/completions/paxos-rsm.fish

    For this shell only, in bash and zsh:  eval "$(paxos-rsm completion bash)"
    """
    completion_class = get_completion_class(shell)
    if completion_class is None:
        raise click.UsageError(f"no completion for {shell}", ctx)
    script = completion_class(ctx.find_root().command, {}, system.UNIT, "_PAXOS_RSM_COMPLETE")
    # Not script.source(), because that checks the version of the bash on this machine, which may not be the user's.
    click.echo(script.source_template % script.source_vars())
