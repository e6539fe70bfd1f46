"""Recipes for coordination, one in each file. All are variations of one queue of keys with leases (``util/locking``)."""
