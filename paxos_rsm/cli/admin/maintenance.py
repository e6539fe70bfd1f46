"""``alarm list|disarm`` and ``defrag``, for users and scripts of etcdctl.

The alarms of the servers end when their cause is gone, and the log needs no defragmentation. The servers accept both
requests, so that scripts that free space in etcd (compact, defragment, disarm) still work.
"""

import click

from paxos_rsm.cli.admin.endpoint import call_each_endpoint, cluster_option
from paxos_rsm.cli.answers import show
from paxos_rsm.cli.direct import ask_any, change_once
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.one_call import one_call
from paxos_rsm.cli.options import GlobalOptions, command_group, subcommand

ENDS = {
    "NOSPACE": "it ends automatically when deletions and a compaction have freed space",
    "CORRUPT": "it ends automatically when that member has fetched the state of the others",
}
"""How an alarm ends, by its name."""


@command_group("alarm")
def alarm() -> None:
    """Show alarms: quota reached (NOSPACE), member data wrong (CORRUPT).

    Examples:
      paxos-rsm alarm list
      paxos-rsm alarm disarm
    """


one_call(
    alarm,
    "list",
    "Maintenance/Alarm",
    "List the active alarms. Prints nothing if there is none.",
    is_read=True,
)


@subcommand("disarm", alarm)
def disarm_alarms(settings: GlobalOptions) -> None:
    """Clear alarms that were set manually through etcd's API.

    Alarms raised by the servers clear automatically once the cause is gone. The command lists any that are still
    active.

    Examples:
      paxos-rsm alarm disarm
    """
    from paxos_rsm.v1 import maintenance_pb2

    answer = ask_any(settings, "Maintenance/Alarm", action="GET")
    found = list(answer.alarms)
    del answer.alarms[:]
    for each in found:  # one after the other, as etcdctl does
        asked = {"memberID": each.memberID, "alarm": each.alarm}
        answer.alarms.extend(change_once(settings, "Maintenance/Alarm", action="DEACTIVATE", **asked).alarms)
    show(settings, answer)
    for each in found:
        if each not in answer.alarms:
            name = maintenance_pb2.AlarmType.Name(each.alarm)
            click.echo(f"memberID:{each.memberID} alarm:{name} is still active: {ENDS[name]}", err=True)


@subcommand("defrag")
@cluster_option
def defrag(settings: GlobalOptions) -> None:
    """No effect: the storage needs no defragmentation.

    The command exists for scripts written for etcdctl. The servers keep running.

    Examples:
      paxos-rsm defrag --cluster
    """
    errors = call_each_endpoint(settings, "Maintenance/Defragment")
    for name, error in errors.items() if settings.write_out != "json" else ():
        if error:
            click.echo(f"Failed to defragment etcd member[{name}] ({error})", err=True)
        else:
            click.echo(f"Finished defragmenting etcd member[{name}]")
    if failed := [name for name, error in errors.items() if error]:
        raise Failure(f"{len(failed)} of {len(errors)} servers did not answer the request")
