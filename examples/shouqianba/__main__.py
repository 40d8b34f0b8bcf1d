"""Runs the bridge: python3 examples/shouqianba CONFIG."""

import sys

if sys.hexversion < 0x030B0000:
    sys.exit("The Shouqianba bridge needs Python 3.11 or later.")

from bridge.cli import main

main()
