"""The forms of the ready-made objects. A server refuses a release whose commands have other code."""

from types import new_class

import msgspec

from paxos_rsm import recipes
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.replay.forms import Form, OwnForm, own_form

READ = msgspec.json.Decoder(dict[str, Form]).decode


def own_forms() -> dict[str, OwnForm]:
    """Returns the form of each class by name. Generic ones contain texts."""
    found = {}
    for name in recipes.__all__:
        cls = getattr(recipes, name)
        if variables := getattr(cls, "__parameters__", ()):
            cls = new_class(name, (cls[(str,) * len(variables)],), exec_body=lambda body: body.update(OWN))
        found[name] = own_form(definition_of(cls))
    return found


OWN = {"__module__": __name__}


def recorded_forms() -> bytes:
    """Returns the forms for the folder of a release."""
    return msgspec.json.format(msgspec.json.encode({name: own.content for name, own in own_forms().items()}))
