"""Commands that handle a whole fleet, and the same work in SQLite. The cost includes the command's own."""

import asyncio
import csv
import io
import sqlite3
import time
from contextlib import ExitStack, closing, suppress

from .stage import POLL_INTERVAL_S, Stage, start_rollcall

SITES = 100


def rows(stage: Stage, size: int) -> list[tuple[str, str, str]]:
    return [(f"{stage.name}-{number:07}", f"site-{number % SITES}", f"model-{number % 7}") for number in range(size)]


def import_command(stage: Stage, size: int) -> str:
    with (stage.cluster.folder / f"{stage.name}.csv").open("w") as sheet:
        csv.writer(sheet).writerows([("client_id", "property.site", "property.model"), *rows(stage, size)])

    return f"devices import {stage.name}.csv --fleet {stage.name}"


async def import_devices(stage: Stage, size: int) -> None:
    command = import_command(stage, size)

    with stage.measured():
        stage.command(command)


async def roll_call(stage: Stage, size: int) -> None:
    stage.command(import_command(stage, size))
    connection = await stage.http("admin")

    with stage.measured():
        sheet = await connection.request("GET", f"/api/v1/fleets/{stage.name}/roll-call?format=csv")

    if len(sheet.splitlines()) != size + 1:
        raise RuntimeError(f"the roll call of {size} devices has {len(sheet.splitlines())} lines")


async def backup(stage: Stage, size: int) -> None:
    stage.command(import_command(stage, size))

    with stage.measured():
        stage.command(f"backup --output {stage.name}.backup")


async def wait_for_login(stage: Stage) -> None:
    """A node that awaits a restore never becomes ready. The load's timeout ends the wait."""
    while True:
        with suppress(OSError, RuntimeError):
            await stage.http("admin")
            return
        await asyncio.sleep(POLL_INTERVAL_S)


async def restore(stage: Stage, size: int) -> None:
    stage.command(import_command(stage, size))
    stage.command(f"backup --output {stage.name}.backup")

    with ExitStack() as stack:
        output = stage.cluster.output / "restored"
        empty = start_rollcall(stack, stage.cluster.program, output, 1, "cluster.await_restore = true")
        await wait_for_login(Stage(empty, stage.meter, stage.stack))

        with stage.meter(empty.pids, stage.cost):
            empty.cluster.run(["restore", str(stage.cluster.folder / f"{stage.name}.backup")])


async def in_sqlite(stage: Stage, size: int, work: str) -> None:
    """Inserts the rows into a table with a primary key, exports them as CSV, or looks each one up."""
    devices = rows(stage, size)
    with closing(sqlite3.connect(stage.cluster.folder / f"{stage.name}.sqlite")) as database:
        database.execute("CREATE TABLE devices (id TEXT PRIMARY KEY, site TEXT, model TEXT)")

        started = time.process_time()
        database.executemany("INSERT INTO devices VALUES (?, ?, ?)", devices)
        database.commit()

        if work != "insert":
            started = time.process_time()
        if work == "export":
            csv.writer(io.StringIO()).writerows(database.execute("SELECT * FROM devices ORDER BY id"))
        if work == "lookup":
            database.execute("SELECT json_group_array(b.site) FROM devices a JOIN devices b USING (id)").fetchall()

        stage.cost.cpu_seconds = time.process_time() - started
