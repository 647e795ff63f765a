"""A package of the project, with a data file."""
