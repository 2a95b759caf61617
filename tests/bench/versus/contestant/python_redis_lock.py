"""python-redis-lock in the hand-over scenario, as the holder of many keys or as their waiters.

Talks to the benchmark as its other children do (station.rs).
"""

import sys
import threading
import time
from urllib.parse import urlsplit

import redis
import redis_lock

LEASE_S = 10
BETWEEN_RELEASES_S = 0.015


def main():
    scenario, url, settings = sys.argv[2], urlsplit(sys.argv[4]), dict(word.split("=") for word in sys.argv[5:])
    assert scenario == "hand-over", scenario
    # Each waiter blocks a connection.
    client = redis.Redis(url.hostname, url.port, max_connections=1000)
    holds = settings.get("holds") == "1"
    locks = [
        (key, redis_lock.Lock(client, f"bench:lock:{key}", expire=LEASE_S))
        for key in range(int(settings["keys"]))
        for _ in range(1 if holds else int(settings["waiters"]))
    ]
    if holds:
        hold(locks, int(settings["wait_ms"]) / 1000)
    else:
        wait_for(locks)
    print("done", flush=True)


def hold(locks, wait_s):
    for _, lock in locks:
        lock.acquire()
    ready()
    time.sleep(wait_s)
    for key, lock in locks:
        time.sleep(BETWEEN_RELEASES_S)
        released_ns = now_ns()
        lock.release()
        print("released", key, released_ns, flush=True)


def wait_for(locks):
    begun = []

    def wait(key, lock):
        lock.acquire()
        begun.append((key, now_ns()))
        lock.release()

    ready()
    threads = [threading.Thread(target=wait, args=waiter) for waiter in locks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for key, begun_ns in begun:
        print("began", key, begun_ns, flush=True)


def ready():
    print("ready", flush=True)
    sys.stdin.readline()


def now_ns():
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


main()
