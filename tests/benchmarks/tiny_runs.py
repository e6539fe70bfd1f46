"""How each benchmark is tested."""

from typing import NamedTuple


class TinyRun(NamedTuple):
    arguments: str
    last_figure: str
    """A pattern for one of the last results that the script prints."""
    needs: str | None = None


TINY_RUNS = {
    "beside_pysyncobj": TinyRun("--kills 1", r"after a restart: works \|", "pysyncobj"),
    "declared_state": TinyRun("--records 2000 --runs 1 --memory --migration", r"migration: \d"),
    "dev_reload": TinyRun("--commands 3 --rounds 1", r"3 earlier commands: median \d"),
    "distant_reads": TinyRun("--delay-ms 1 --seconds 0.1", r"quorum reads +\d"),
    "failover": TinyRun("--kills 1", r"longest \d+ ms"),
    "heap": TinyRun("--values 1000 --rounds 1", r"return_free_memory: \d+ MB"),
    "key_commands": TinyRun("--keys 10 --rounds 1", r"ls with 10 keys in a subfolder, ms: \d"),
    "large_cluster": TinyRun(
        "--keys 100 --value-bytes 2000 --log-mib 1 --seconds 0.5", r"memory_mb_after \d"
    ),
    "large_state": TinyRun("--keys 100 --leases 10", r"\d bytes for a lease"),
    "mirror": TinyRun("--changes 10 --rates 20 --seconds 0.5", r"the slowest after \d", "etcd"),
    "objects": TinyRun("--seconds 0.1 --rounds 1", r"False, sequential +\d", "pysyncobj"),
    "overload": TinyRun("--only links --rounds 1", r"kept its lock \| \d", "etcd"),
    "replicated_sqlite": TinyRun("--megabytes 0.1 --seconds 0.1", r"the restored backup has all \d"),
    "run": TinyRun("--runs 1 --seconds 0.1", r"serializable, 512 in flight: \d"),
    "service": TinyRun("--rounds 1 --seconds 0.1", r"with keys \| \d", "h2load"),
    "service_doors": TinyRun("--rounds 1 --seconds 0.1", r"queries, blocking front \| \d"),
    "service_http": TinyRun("--rounds 1 --seconds 0.1", r"ranges, sequential, \S+ \| \d", "h2load"),
    "service_load": TinyRun("--scale 0.002 --seconds 0.2", r"heartbeat gap, ms \| elections \|\n.*\n.*\d"),
    "service_steps": TinyRun("--beside . --records 10 --rounds 1", r"after a change \| \d.* \| \d"),
    "service_streams": TinyRun(
        "--rounds 1 --seconds 0.1 --responses 10 --watches 2", r"2 watching, ServiceChannel \| \d"
    ),
    "snapshots": TinyRun("--rounds 1 --keys 10 --rate 10 --log-bytes 64KiB", r"maximum, ms: \S+ \d"),
    "state_at_scale": TinyRun("--earlier . --records 100 --rounds 1", r"snapshot \| \d.* \| \d"),
    "state_command": TinyRun("--megabytes 0.05", r"\d+ elections, slowest call \d"),
    "state_edits": TinyRun("--records 100 --calls 3 --rounds 1", r"a rename takes \d"),
    "state_on_disk": TinyRun("--megabytes 0.1", r"verify the restored server +\d"),
    "tasks": TinyRun("--tasks 10 --rounds 1 --pending 10 --failing 20", r"\| 20 \| \d", "redis"),
    "tools_at_scale": TinyRun("--earlier . --scale 0.001 --rounds 1", r"json`, 20 keys \| \d.* \| \d"),
    "transports": TinyRun("--rounds 1 --seconds 0.1", r"put, 512 in flight \| \d"),
    "undo": TinyRun("--records 10 --seconds 0.3", r"elections \| hand-overs \|\n.*\n\| 10 \| \d"),
    "upgrade_pause": TinyRun("--megabytes 0.1 --rounds 1", r"0.1 MB: longest wait \d.*, 0 errors"),
    "wire_servers": TinyRun("--rounds 1 --calls 100", r"grpc.aio +\d", "h2load"),
}

RUN_BY = {
    "fleet": "tests/etcd/test_benchmarks.py",
    "full_store": "tests/integration/overload/test_full_store.py",
    "growth": "tests/etcd/test_benchmarks.py",
    "pysyncobj_inventory": "benchmarks/beside_pysyncobj.py",
    "timed_server": "benchmarks/growth.py",
}
"""The other scripts, each with the file that runs it."""
