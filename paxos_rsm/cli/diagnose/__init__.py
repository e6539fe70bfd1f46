"""Commands that show the health of a cluster: ``status``, ``top`` and ``doctor``.

Read ``status`` first. ``doctor`` runs ``cluster_check`` and ``machine_check``, and writes a ``support_bundle``.
"""
