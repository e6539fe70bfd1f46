"""The public methods of AsyncClient, in one base class for each subject."""
