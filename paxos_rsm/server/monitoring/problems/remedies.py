"""Remedies that more than one check gives. Each alert's default remedy is in ``alerts``."""

REPAIR_LINKS = "Check the network and the firewalls between the servers"
RENEW = (
    "Check the clocks. If they are right, issue new certificates from your CA, and install them. "
    "`paxos-rsm setup` renews those that it has made, and prints how to install them. No server needs a restart"
)
