"""The wheel, the containers, and the files in ``deploy/``."""
