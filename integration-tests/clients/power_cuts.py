"""power_cuts.py BROKER DIRECTORY KIND...: a few power cuts under load on each kind of file system.

A cut shuts the file systems down without writing anything more, so it loses what was not synced. Afterwards every
acknowledged record has to be at its offset, and no other. Runs in namespaces of its own: see power-cuts.sh.
"""

import fcntl
import itertools
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

CUTS = 3
# More than the journal syncs one by one.
PARTITIONS = 40
RECORDS_PER_CUT = 3000
CLIENT = {"bootstrap.servers": "127.0.0.1:9092", "log_level": 0, "reconnect.backoff.max.ms": 200}
# From linux/fs.h.
FS_IOC_SHUTDOWN, FS_SHUTDOWN_FLAGS_NOLOGFLUSH = 0x8004587D, 2


def run(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, stdout=subprocess.DEVNULL)


def until(what: str, step: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not step():
        assert time.monotonic() < deadline, f"waited in vain for {what}"


class Volume:
    """A file system in an image file."""

    def __init__(self, path: Path, kind: str) -> None:
        self.path, self.image = path, path.with_suffix(".image")
        path.mkdir(parents=True)
        run("truncate", "--size", "1G", self.image)
        run(f"mkfs.{kind}", "-q", self.image)
        run("mount", "-o", "loop", self.image, path)

    def cut(self) -> None:
        assert self.path.is_mount(), "this would shut down the machine's own file system"
        descriptor = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(descriptor, FS_IOC_SHUTDOWN, struct.pack("I", FS_SHUTDOWN_FLAGS_NOLOGFLUSH))
        os.close(descriptor)

    def mount_again(self) -> None:
        run("umount", self.path)
        run("mount", "-o", "loop", self.image, self.path)

    def show_that_a_cut_loses_data(self) -> None:
        with open(self.path / "proof", "wb", buffering=0) as file:
            file.write(b"synced")
            os.fsync(file.fileno())
            file.write(b"x" * 10_000)
        self.cut()
        self.mount_again()
        assert (self.path / "proof").read_bytes().count(b"x") < 10_000


class Load:
    """An idempotent producer that outlives the cuts. Keys are numbered."""

    def __init__(self) -> None:
        self.producer = Producer({**CLIENT, "enable.idempotence": True, "message.timeout.ms": 0, "linger.ms": 1})
        self.numbers = itertools.count()
        self.acknowledged: dict[bytes, tuple[int | None, int | None]] = {}
        self.errors: list[KafkaError] = []

    def delivered(self, error: KafkaError | None, record: Message) -> None:
        if error:
            self.errors.append(error)
        self.acknowledged[record.key() or b""] = (record.partition(), record.offset())

    def write_until(self, count: int) -> None:
        def step() -> bool:
            for partition in range(PARTITIONS if len(self.producer) < 400 else 0):
                number = next(self.numbers)
                # Now and then too much for the journal.
                value = b"x" * (100_000 if number % 301 == 0 else 200)
                self.producer.produce("t", value, b"%d" % number, partition, on_delivery=self.delivered)
            self.producer.poll(0.005)
            assert not self.errors, self.errors[0]
            return len(self.acknowledged) >= count

        until("acknowledgements", step)

    def check(self) -> None:
        assert self.producer.flush(120) == 0 and not self.errors, self.errors
        consumer = Consumer({**CLIENT, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition("t", partition, 0) for partition in range(PARTITIONS)])
        unread, ended = dict(self.acknowledged), set()

        def step() -> bool:
            for record in consumer.consume(1000, 0.1):
                if error := record.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    ended.add(record.partition())
                    continue
                key = record.key() or b""
                assert key in unread, f"record {key!r} is there twice"
                partition, offset = unread.pop(key)
                # The acknowledgement of a repeated batch may lack its offset.
                assert partition == record.partition() and offset in (None, record.offset()), f"{key!r} has moved"
            return len(ended) == PARTITIONS

        until("the ends of the partitions", step)
        consumer.close()
        assert not unread, f"{len(unread)} acknowledged records are lost, such as {next(iter(unread.items()))}"


def trial(broker: str, home: Path, kind: str) -> None:
    own, other = volumes = [Volume(home / name, kind) for name in ("own", "other")]
    own.show_that_a_cut_loses_data()
    data, log = own.path / "data", home / "log"
    settings = [f"log.dirs={data}", f"num.partitions={PARTITIONS}", "log.segment.bytes=1048576"]

    def start() -> subprocess.Popen[bytes]:
        with log.open("ab") as output:
            words = [word for setting in settings for word in ("--override", setting)]
            return subprocess.Popen([broker, *words], stdout=output, stderr=output)

    process, load, journals = start(), Load(), 0
    try:
        load.write_until(10 * PARTITIONS)
        load.check()
        # From here on, one partition is a link to another file system.
        process.terminate()
        process.wait()
        run("mv", data / "t-0", other.path)
        (data / "t-0").symlink_to(other.path / "t-0")
        run("sync", "--file-system", own.path, other.path)
        for turn in range(1, CUTS + 1):
            process = start()
            load.write_until(turn * RECORDS_PER_CUT)
            # Without power nothing is acknowledged any more.
            process.send_signal(signal.SIGSTOP)
            os.waitpid(process.pid, os.WUNTRACED)
            for volume in volumes:
                volume.cut()
            process.kill()
            process.wait()
            for volume in volumes:
                volume.mount_again()
            journals += any(data.glob(".ottla-journal-*"))
        process = start()
        load.check()
        assert journals, "no cut has left a journal"
        assert "damaged" not in log.read_text() and "are dropped" not in log.read_text()
    except AssertionError:
        print(log.read_text()[-4000:], file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()
    print(f"{kind}: {CUTS} power cuts, none of {len(load.acknowledged)} acknowledged records lost")


if __name__ == "__main__":
    assert os.getpid() == 1, "this mounts, and only runs in the namespaces of power-cuts.sh"
    run("ip", "link", "set", "lo", "up")
    for kind in sys.argv[3:]:
        trial(sys.argv[1], Path(sys.argv[2], kind), kind)
