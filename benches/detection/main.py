#!/usr/bin/env python3
"""Records one batch of the detection benchmark on a running cluster. `run` starts it; see benches/README.md."""

import asyncio
import pathlib
import signal
import sys

import neighbor
import servers
from environment import Environment


async def main(programs: pathlib.Path, names: list[str]) -> None:
    # Cancellation stops the clients, and then deletes the namespaces.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    environment = Environment()
    environment.join_node_cgroup()
    watcher = asyncio.create_task(environment.watch_pods())
    await (neighbor.record(environment) if names == ["neighbor"] else servers.record(environment, names, programs))
    watcher.cancel()
    await asyncio.wait([watcher])


asyncio.run(main(pathlib.Path(sys.argv[1]), sys.argv[2:]))
