"""Connects payswitch's `http` channels to Shouqianba. See docs/providers/shouqianba.md."""

import argparse
import logging
import os
import signal
import sqlite3
import threading
from pathlib import Path

from .config import load
from .server import Dispatcher, Listener
from .store import Store
from .terminal import Terminal

log = logging.getLogger(__name__)
STOP = {signal.SIGTERM, signal.SIGINT}


def main() -> None:
    parser = argparse.ArgumentParser("payswitch-shouqianba", description=__doc__)
    parser.add_argument("config", type=Path, help="the configuration file")
    path = parser.parse_args().config
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    os.umask(0o077)
    try:
        config = load(path)
    except (ValueError, OSError) as error:
        parser.exit(2, f"{path}: {error}\n")
    try:
        store = Store(config.database)
        dispatchers = [Dispatcher(Terminal(config, it, store)) for it in config.accounts]
        listeners = [Listener(config, name, dispatchers) for name in config.listen]
    except ValueError as error:
        parser.exit(2, f"{path}: {error}\n")
    except (OSError, sqlite3.Error) as error:
        parser.exit(3, f"cannot start: {error}\n")
    serve(listeners, dispatchers)


def serve(listeners: list[Listener], dispatchers: list[Dispatcher]) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, STOP)
    for listener in listeners:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
    log.info("ready")
    signal.sigwait(STOP)
    for listener in listeners:
        listener.is_stopping = True
    log.info("stopping after the running calls")  # One of them may be receiving a new key.
    for dispatcher in dispatchers:
        dispatcher.drain()
