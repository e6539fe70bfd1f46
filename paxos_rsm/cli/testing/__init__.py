"""Commands that try a cluster out: ``cluster``, ``demo``, ``sim``, ``chaos``, ``check`` and ``bench``."""
