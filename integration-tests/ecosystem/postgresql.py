"""A PostgreSQL server for one trial."""

import json
import os
import pwd
import secrets
import signal
import subprocess
from decimal import Decimal
from typing import Any

from trial import INSTALLED, WAIT_S, Trial


class PostgreSQL:
    def __init__(self, trial: Trial) -> None:
        self.port, self.password = next(trial.ports), secrets.token_hex()
        programs, home = (INSTALLED / "debezium/postgresql/bin").resolve(), trial.home / "postgresql"
        home.mkdir(0o700)
        (home / "password").write_text(self.password)
        owner: dict[str, Any] = {}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            owner = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            trial.home.chmod(0o711)
            for path in home, home / "password":
                os.chown(path, nobody.pw_uid, nobody.pw_gid)

        login = ["--username=postgres", "--auth=scram-sha-256", "--pwfile=password"]
        initdb = [f"{programs}/initdb", *login, "--no-sync", "--no-locale", "--encoding=UTF8", "data"]
        subprocess.run(initdb, cwd=home, check=True, stdout=subprocess.DEVNULL, timeout=WAIT_S, **owner)
        address = ["-h", "127.0.0.1", "-p", str(self.port)]
        settings = ["--wal_level=logical", "--fsync=off", "--unix_socket_directories="]
        server = trial.start("postgresql", programs / "postgres", "-D", home / "data", *address, *settings, **owner)
        # SIGKILL would leave its shared memory behind.
        trial.callback(server.wait, WAIT_S)
        trial.callback(server.send_signal, signal.SIGQUIT)
        trial.until("PostgreSQL's start", lambda: subprocess.call([programs / "pg_isready", "-q", *address]) == 0)

        self.psql = [f"{programs}/psql", *address, "-U", "postgres", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"]
        self.variables = {"PGPASSWORD": self.password}
        self.connection = trial.start("psql", *self.psql, env=self.variables, stdin=subprocess.PIPE, bufsize=0)

    def execute(self, statement: str) -> None:
        subprocess.run([*self.psql, "--command", statement], env=self.variables, check=True, timeout=WAIT_S)

    def query(self, statement: str) -> list[dict[str, Any]]:
        """Dates and times are returned as text."""
        select = f"SELECT to_json(result) FROM ({statement}) result"
        command = [*self.psql, "--tuples-only", "--no-align", "--command", select]
        lines = subprocess.check_output(command, env=self.variables, timeout=WAIT_S).splitlines()
        return [json.loads(line, parse_float=Decimal) for line in lines]

    def send(self, statement: str) -> None:
        """Does not wait. An error ends psql, and with it the trial."""
        assert self.connection.stdin
        self.connection.stdin.write(f"{statement};\n".encode())
