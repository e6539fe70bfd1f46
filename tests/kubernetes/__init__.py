"""Tests with Kubernetes' own programs: ``make test-kubernetes``."""
