"""Decides whether a class may replay one of the oldest logs, which have a version instead of a form.

Such a log does not say which code wrote it. So the server's record of the class that it ran before decides.
"""

from contextlib import suppress

from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.forms import ClassForm, class_form
from paxos_rsm.objects.machine.last_run import LastRun
from paxos_rsm.objects.machine.replay.old_calls import earlier_form
from paxos_rsm.objects.machine.replay.old_shapes import attribute_shape
from paxos_rsm.objects.machine.replay.text_forms import text_form
from paxos_rsm.objects.state.editions import Edition

WITHOUT_VERSION = (
    "{} changed without a new version, or calls a changed method. First upgrade all servers with the class that they "
    "had, and change the class afterwards (docs/operate/members.md#upgrade)"
)
AFTER_KILL = (
    "{} changed since this server was killed. It must execute the last commands of its log again, and the new code "
    "could give other results. Start the server once with the earlier code, and stop it"
)


def check_code(definition: Definition, version: int, last_run: LastRun) -> None:
    """Raises MachineFailed if the class cannot continue a log that has reached ``version``."""
    if version > definition.version:
        raise MachineFailed(
            f"the cluster uses version {version} of {definition.name}, and this server has version "
            f"{definition.version}; install the newer code on it"
        )
    if last_run.stopped:
        methods = definition.methods.values()
        commands = {f"{last_run.title}.{each.sent_as}" for each in methods if each.is_command}
        if wrong := [name for name in last_run.changed if name in commands]:
            raise MachineFailed(WITHOUT_VERSION.format(", ".join(wrong)))
    elif last_run.changed:
        raise MachineFailed(AFTER_KILL.format(", ".join(last_run.changed)))
    elif last_run.form_number is not None and not _is_own_form(definition, last_run.form_number):
        raise MachineFailed(AFTER_KILL.format(last_run.title))  # such as a new field


def _is_own_form(definition: Definition, number: int) -> bool:
    """Whether ``number`` is the hash of the class's form, as this release or an earlier one computes it."""
    if number == class_form(definition).number:
        return True
    return any(each.number == number for each in _earlier_forms(definition))


def _earlier_forms(definition: Definition) -> list[ClassForm]:
    """Returns the forms that earlier releases compute for a class, oldest first. They may lack some of its types."""
    forms: list[ClassForm] = []
    with suppress(TypeError, NameError, RecursionError, InvalidArgument):
        shapes = [attribute_shape(definition, name) for name in definition.shapes]
        forms = [text_form(definition)]
        if not any(each.has_records for each in shapes):
            forms[:0] = [earlier_form(definition, each) for each in (Edition.FIRST, Edition.PLAIN_PYTHON)]
    return forms
