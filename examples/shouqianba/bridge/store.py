"""Records in SQLite. Each write is on disk when it returns."""

import fcntl
import json
import os
import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
VERSION = 1


class Store:
    """Keys are ACCOUNT for a terminal, ACCOUNT/CHARGE and ACCOUNT/CHARGE/REFUND."""

    def __init__(self, path: Path) -> None:
        # A second process would check in too, and invalidate the first one's keys.
        self.owner = os.open(f"{path.resolve()}.lock", os.O_CREAT | os.O_WRONLY, 0o600)
        try:
            fcntl.flock(self.owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(f"another bridge is using {path}") from None
        self.lock = threading.Lock()
        self.db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        if self.db.execute("PRAGMA user_version").fetchone()[0] > VERSION:
            raise OSError(f"{path} was written by a newer version")
        self.db.executescript(f"""
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = FULL;
            PRAGMA user_version = {VERSION};
            CREATE TABLE IF NOT EXISTS records (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID;
        """)

    def load(self, kind: Callable[..., T], key: str) -> T | None:
        return next(iter(self.between(kind, key, key)), None)

    def below(self, kind: Callable[..., T], key: str) -> list[T]:
        return self.between(kind, f"{key}/", f"{key}/~")

    def between(self, kind: Callable[..., T], first: str, last: str) -> list[T]:
        query = "SELECT value FROM records WHERE key BETWEEN ? AND ?"
        with self.lock:
            return [kind(**json.loads(row[0])) for row in self.db.execute(query, (first, last))]

    def save(self, key: str, record: object) -> None:
        # An unchanged record, as after most polls, costs no disk write.
        query = """INSERT INTO records VALUES (?, ?) ON CONFLICT (key)
                   DO UPDATE SET value = excluded.value WHERE value != excluded.value"""
        with self.lock:
            self.db.execute(query, (key, json.dumps(vars(record))))
