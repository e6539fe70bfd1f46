"""Snapshots, backups, failing disks and disaster recovery."""
