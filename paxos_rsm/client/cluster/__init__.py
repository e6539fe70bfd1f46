"""The cluster as a client sees it: its ``members``, and the ``overview`` of their health."""
