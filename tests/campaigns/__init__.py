"""Long searches for bugs. Each campaign has a make target, and CI runs a short form of most."""
