"""Every target, by name."""

from importlib import import_module

MODULES = (
    *("peers", "clients", "calls", "etcd", "coordination"),
    *("disk", "storage", "snapshots", "objects", "backups"),
    *("services", "states", "inspection", "settings", "wire"),
)

TARGETS = {
    target.name: target
    for module in MODULES
    for target in import_module(f"tests.campaigns.fuzz.targets_{module}").TARGETS
}
