"""The maintenance tasks of Apache ZooKeeper, which run the tools in the server's classpath."""

from __future__ import annotations

from typing import Any

from weaklink.systems.databases.tasks import Task, TaskContext

JARS = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")


async def _purge(task: TaskContext[Any]) -> None:
    """Do what zkCleanup.sh does."""
    data_dir = f"{task.cluster.peers[task.node].directory}/data"
    tool = ("java", "-cp", ":".join(JARS), "org.apache.zookeeper.server.PurgeTxnLog")
    await task.cluster.run(task.node, (*tool, data_dir, "-n", "3"))


TASKS = (Task("purge", "Deletes all but the last three snapshots and their logs.", _purge),)
