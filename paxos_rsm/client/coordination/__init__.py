"""Recipes for coordination, one in each file. All are variations of one queue; read ``hold`` first."""
