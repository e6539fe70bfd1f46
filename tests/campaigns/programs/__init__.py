"""The programs that ``make worlds`` runs on simulated clusters."""
