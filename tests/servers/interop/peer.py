"""redlock-py or pottery, told line by line to `take`, `extend` or `leave` a lock."""

import sys

from redis import Redis

TTL = 30


class RedlockPy:
    def __init__(self, urls):
        from redlock import Redlock

        self.manager = Redlock(urls, retry_count=1, retry_delay=0.001)
        self.lock = None

    def take(self, name):
        taken = self.manager.lock(name, TTL * 1000)
        self.lock = taken or self.lock
        return taken

    def extend(self, name):
        return False  # It cannot.

    def leave(self, name):
        self.manager.unlock(self.lock)
        return True


class Pottery:
    def __init__(self, urls):
        self.masters = {Redis.from_url(url) for url in urls}
        self.lock = None

    def take(self, name):
        from pottery import Redlock

        lock = Redlock(key=name, masters=self.masters, auto_release_time=TTL)
        taken = lock.acquire(blocking=False)
        self.lock = lock if taken else self.lock
        return taken

    def extend(self, name):
        self.lock.extend()
        return True

    def leave(self, name):
        self.lock.release()
        return True


def main():
    peer = {"redlock-py": RedlockPy, "pottery": Pottery}[sys.argv[1]](sys.argv[2].split(","))
    for line in sys.stdin:
        verb, name = line.split()
        try:
            print("yes" if getattr(peer, verb)(name) else "no", flush=True)
        except Exception as error:
            print("no", type(error).__name__, flush=True)


main()
