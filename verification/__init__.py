"""The Python scripts, as one package. A script that is started by its path adds the repository to `sys.path`."""
