// A program with the locks of redsync or bsm/redislock. See program.rs for its protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// The time to live of a lock; neither library renews it by itself.
const ttl = 10 * time.Second

// lock acquires key within wait, and returns the function that releases it.
type lock func(key string, wait time.Duration) (unlock func() error, err error)

func withRedsync(client *redis.Client) lock {
	library := redsync.New(goredis.NewPool(client))
	return func(key string, wait time.Duration) (func() error, error) {
		context, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		mutex := library.NewMutex(key, redsync.WithExpiry(ttl), redsync.WithTries(1<<20))
		unlock := func() error { _, err := mutex.Unlock(); return err }
		return unlock, mutex.LockContext(context)
	}
}

func withRedislock(client *redis.Client) lock {
	library := redislock.New(client)
	return func(key string, wait time.Duration) (func() error, error) {
		context, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		retry := redislock.LinearBackoff(50 * time.Millisecond)
		held, err := library.Obtain(context, key, ttl, &redislock.Options{RetryStrategy: retry})
		if err != nil {
			return nil, err
		}
		return func() error { return held.Release(background) }, nil
	}
}

var background = context.Background()

func work(client *redis.Client, take lock, key string, rounds int) string {
	for round := 0; round < rounds; round++ {
		unlock, err := take(key, time.Minute)
		if err != nil {
			return "error " + err.Error()
		}
		if client.Incr(background, "inside").Val() != 1 {
			return "error not alone"
		}
		time.Sleep(time.Millisecond)
		client.Decr(background, "inside")
		if err := unlock(); err != nil {
			return "error " + err.Error()
		}
	}
	return "done"
}

func connect(library, url string) (*redis.Client, lock) {
	options, err := redis.ParseURL(url)
	if err != nil {
		panic(err)
	}
	client := redis.NewClient(options)
	return client, map[string]func(*redis.Client) lock{"redsync": withRedsync, "redislock": withRedislock}[library](client)
}

func main() {
	if os.Args[1] == "--job" {
		_, take := connect(os.Args[3], os.Args[4])
		runBench(take, os.Args[2], os.Args[5:])
		return
	}
	client, take := connect(os.Args[1], os.Args[2])
	held := map[string]func() error{}
	var speaking, holding sync.Mutex
	say := func(thread, answer string) {
		speaking.Lock()
		defer speaking.Unlock()
		fmt.Println(thread, answer)
	}
	say("main", "ready")
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := append(strings.Fields(lines.Text()), "0")
		thread, verb, key, name := words[0], words[1], words[2], words[0]+" "+words[2]
		number, _ := strconv.Atoi(words[3])
		go func() {
			switch verb {
			case "lock", "try":
				wait := time.Duration(number) * time.Millisecond
				if verb == "lock" {
					wait = time.Minute
				}
				unlock, err := take(key, wait)
				if err != nil {
					say(thread, "busy")
					return
				}
				holding.Lock()
				held[name] = unlock
				holding.Unlock()
				say(thread, "locked")
			case "unlock":
				holding.Lock()
				unlock := held[name]
				holding.Unlock()
				if err := unlock(); err != nil {
					say(thread, "error "+err.Error())
					return
				}
				say(thread, "unlocked")
			case "work":
				say(thread, work(client, take, key, number))
			}
		}()
	}
}
