"""Runs every example of docs/integrate against the sandbox."""
