"""Small helpers that all other packages may use. They import only each other and ``errors``.

Each module stands alone. Read ``structs`` first: most data classes of the package are made with it.
"""
