"""The methods of AsyncClient that call the servers directly, in one base class per subject. Read ``base`` first.

The recipes in ``coordination`` build on these methods, so ``client/recipe_methods.py`` is outside this package.
"""
