"""Small modules that all other packages may use. They import only each other and ``errors``."""
