"""The table of rights: every method of every service has a row, and each row is enforced."""

import pkgutil
from importlib import import_module

from paxos_rsm import v1
from paxos_rsm.calls.rights import NATIVE_RIGHTS, Need
from paxos_rsm.server.etcd import rights
from paxos_rsm.v1.admin_pb2 import StatusRequest
from paxos_rsm.v1.maintenance_pb2 import AlarmRequest

RIGHTS = {**NATIVE_RIGHTS, **rights.RIGHTS}
WITHOUT_RIGHTS = {"Paxos", "Health", "ServerReflection"}
"""The service between members is on another port. Health and reflection tell no key."""


def test_every_method_of_every_service_has_a_row():
    methods = {
        service.name: set(service.methods_by_name)
        for each in pkgutil.iter_modules(v1.__path__)
        if each.name.endswith("_pb2")
        for service in import_module(f"{v1.__name__}.{each.name}").DESCRIPTOR.services_by_name.values()
    }
    assert methods.keys() - RIGHTS.keys() == WITHOUT_RIGHTS
    assert {service: set(rows) for service, rows in RIGHTS.items()} == {
        name: methods[name] for name in RIGHTS
    }


def test_a_digest_and_a_change_of_alarms_need_root():
    for row, request, need in (
        (RIGHTS["Admin"]["Status"], StatusRequest(), Need.ANYBODY),
        (RIGHTS["Admin"]["Status"], StatusRequest(digest=True), Need.ROOT),
        (RIGHTS["Maintenance"]["Alarm"], AlarmRequest(action=AlarmRequest.GET), Need.USER),
        (RIGHTS["Maintenance"]["Alarm"], AlarmRequest(action=AlarmRequest.ACTIVATE), Need.ROOT),
        (RIGHTS["Maintenance"]["Alarm"], AlarmRequest(action=AlarmRequest.DEACTIVATE), Need.ROOT),
    ):
        assert row(request.SerializeToString()) == need, request
