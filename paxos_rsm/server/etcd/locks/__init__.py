"""etcd's Lock and Election services, in which clients wait on the server. ``locking`` has the recipe.

Read ``lock_service`` first, then ``queue_callers``.
"""
