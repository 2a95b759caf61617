"""A program with the lock of redis-py. See `program.rs` for its protocol."""

import queue
import sys
import threading
import time

import redis

client = redis.Redis.from_url(sys.argv[1])
threads = {}
speaking = threading.Lock()


def say(thread, answer):
    with speaking:
        print(thread, answer, flush=True)


def work(lock, rounds):
    for _ in range(rounds):
        lock.acquire()
        if client.incr("inside") != 1:
            return "error not alone"
        time.sleep(0.001)
        client.decr("inside")
        lock.release()
    return "done"


def serve(name, orders):
    locks = {}
    while True:
        verb, key, number = orders.get()
        # As its documentation recommends: without a timeout, the lock of a process that died stays for ever.
        lock = locks.setdefault(key, client.lock(key, timeout=10))
        try:
            if verb == "lock":
                lock.acquire()
                say(name, "locked")
            elif verb == "lock-for-ever":
                locks[key] = client.lock(key)
                locks[key].acquire()
                say(name, "locked")
            elif verb == "try":
                say(name, "locked" if lock.acquire(blocking_timeout=number / 1000) else "busy")
            elif verb == "unlock":
                lock.release()
                say(name, "unlocked")
            elif verb == "work":
                say(name, work(lock, number))
        except Exception as error:
            say(name, f"error {error!r}")


say("main", "ready")
for line in sys.stdin:
    name, verb, key, *number = line.split()
    if name not in threads:
        threads[name] = queue.Queue()
        threading.Thread(target=serve, args=(name, threads[name]), daemon=True).start()
    threads[name].put((verb, key, int(number[0]) if number else 0))
