"""Checks of the project itself: conventions, the manual's links, the tools and the test harness."""
