#!/bin/sh
# Installs the wheel and the command `etcd` beside this script on a Debian system, and adds a user for the server.
set -eu
cd "$(dirname "$0")"
apt-get update
apt-get install -y --no-install-recommends python3-venv
rm -rf /var/lib/apt/lists/*
python3 -m venv /opt/paxos-rsm
/opt/paxos-rsm/bin/pip install --no-cache-dir "$(ls ./paxos_rsm-*.whl)[auth,objects]"
install -m 755 etcd /usr/local/bin/
groupadd --gid 10001 paxos-rsm
useradd --uid 10001 --gid 10001 --home-dir /var/lib/paxos-rsm --no-create-home --shell /usr/sbin/nologin paxos-rsm
install -d -m 700 -o paxos-rsm -g paxos-rsm /var/lib/paxos-rsm
