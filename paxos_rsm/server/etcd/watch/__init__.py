"""Serves watches, for etcd's clients and for ours.

Read ``watch_service`` first: it handles the stream of one client. ``watch_hub`` delivers each applied change to all
watches that ``watch_index`` finds for its key.
"""
