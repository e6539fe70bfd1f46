"""Whether this system can run a server, and where an installed server has its settings."""

import os

SERVES = hasattr(os, "pwrite")
"""Whether a server can run here."""

SERVICE_SETTINGS = "/etc/default/paxos-rsm"
"""The file from which systemd takes the variables of the service."""
